//! What may reach a service, and what it may reach.

use charts::{Object, Rendering};
use serde_json::{Value, json};

use super::{mesh, service};

fn ports(rules: &Value) -> Vec<(u64, &str)> {
    let rules = rules.as_array().unwrap().iter().flat_map(|rule| rule["ports"].as_array().unwrap());
    rules.filter_map(|port| Some((port["port"].as_u64()?, port["protocol"].as_str()?))).collect()
}

#[test]
fn there_is_no_policy_unless_it_is_wanted() {
    assert!(service(&[]).manifest.of("NetworkPolicy").is_empty());
}

/// A policy that forgets names, metrics or a server turns a service off.
#[test]
fn a_policy_leaves_open_all_that_the_service_needs() {
    let rendering = service(&[
        "networkPolicy.enabled=true",
        "networkPolicy.metricsFrom[0].namespaceSelector.matchLabels.name=monitoring",
        "config.otlpEndpoint=http://collector:4318",
        "relay.mode=deployment",
    ]);
    for name in ["shop", "shop-relay"] {
        let policy = rendering.manifest.the("NetworkPolicy", name);
        assert_eq!(policy.at("/spec/podSelector"), rendering.manifest.the("Deployment", name).at("/spec/selector"));
        assert_eq!(policy.at("/spec/policyTypes"), &json!(["Ingress", "Egress"]));
        // Names by UDP and TCP, NATS, the database, the collector.
        let expected = [(53, "UDP"), (53, "TCP"), (4222, "TCP"), (5432, "TCP"), (4318, "TCP")];
        assert_eq!(ports(policy.at("/spec/egress")), expected, "{name}");
        let metrics = json!([{ "namespaceSelector": { "matchLabels": { "name": "monitoring" } } }]);
        let ingress = policy.at("/spec/ingress").as_array().unwrap();
        assert!(ingress.iter().any(|rule| rule["from"] == metrics && rule["ports"][0]["port"] == "http"), "{name}");
    }
    let serving = rendering.manifest.the("NetworkPolicy", "shop").at("/spec/ingress/0");
    assert_eq!(serving["from"], json!([{ "podSelector": {} }]));
}

/// With a pooler there are two databases to reach, and a migration that comes before everything has its own way.
#[test]
fn the_server_behind_a_pooler_can_be_reached_and_so_can_both_from_the_hook() {
    let rendering = service(&[
        "networkPolicy.enabled=true",
        "networkPolicy.database.port=6432",
        "database.relay.existingSecret=direct",
        "migrations.mode=hook",
    ]);
    let egress = |name| ports(rendering.manifest.the("NetworkPolicy", name).at("/spec/egress")).to_vec();
    assert_eq!(egress("shop"), [(53, "UDP"), (53, "TCP"), (4222, "TCP"), (6432, "TCP"), (5432, "TCP")]);
    assert_eq!(egress("shop-migrate"), [(53, "UDP"), (53, "TCP"), (6432, "TCP"), (5432, "TCP")]);
    let (policy, hook) =
        (rendering.manifest.the("NetworkPolicy", "shop-migrate"), rendering.manifest.the("Job", "shop-migrate"));
    let weight = |object: &Object| -> i64 {
        object.at("/metadata/annotations/helm.sh~1hook-weight").as_str().unwrap().parse().unwrap()
    };
    assert!(policy.is_hook() && weight(policy) < weight(hook));
    assert!(selects(policy, hook.at("/spec/template/metadata/labels")));
}

fn selects(policy: &Object, labels: &Value) -> bool {
    let selected = policy.at("/spec/podSelector/matchLabels").as_object().unwrap();
    selected.iter().all(|(label, value)| labels[label] == *value)
}

/// Where a namespace denies everything, whatever runs once needs a way out as well.
#[test]
fn what_runs_once_reaches_what_it_needs_and_nothing_else() {
    let (of_service, of_mesh) = (service(&["networkPolicy.enabled=true"]), mesh(&["networkPolicy.enabled=true"]));
    let names = [(53, "UDP"), (53, "TCP")];
    let check = |rendering: &Rendering, name: &str, labels: &Value, servers: &[(u64, &str)]| {
        let policy = rendering.manifest.the("NetworkPolicy", name);
        assert!(selects(policy, labels), "{name}");
        assert_eq!(ports(policy.at("/spec/egress")), [&names[..], servers].concat(), "{name}");
        assert!(!policy.is_hook(), "{name} is there before its pod");
    };
    let test = of_service.manifest.the("Pod", "shop-test");
    check(&of_service, "shop-test", test.at("/metadata/labels"), &[(4222, "TCP"), (5432, "TCP")]);
    let test = of_mesh.manifest.the("Pod", "shop-mesh-test");
    check(&of_mesh, "shop-mesh-test", test.at("/metadata/labels"), &[(4222, "TCP")]);
    let provisioning = &of_mesh.manifest.of("Job")[0];
    check(&of_mesh, "shop-mesh-provisioning", provisioning.at("/spec/template/metadata/labels"), &[(4222, "TCP")]);
}

/// A policy sees the port of the pod that resolves names, not that of the Service before it.
#[test]
fn names_can_be_resolved_where_dns_has_ports_of_its_own() {
    let set = ["networkPolicy.enabled=true", "networkPolicy.dns.ports={5353,8053}"];
    let names = [(5353, "UDP"), (5353, "TCP"), (8053, "UDP"), (8053, "TCP")];
    let hook = service(&[&set[..], &["migrations.mode=hook"]].concat());
    for rendering in [hook, mesh(&set)] {
        let policies = rendering.manifest.of("NetworkPolicy");
        assert!(policies.len() >= 2, "{policies:?}");
        for policy in policies {
            assert_eq!(ports(policy.at("/spec/egress"))[..4], names, "{policy:?}");
        }
    }
}

#[test]
fn what_is_not_used_is_not_left_open() {
    let rendering = service(&["networkPolicy.enabled=true", "database.enabled=false"]);
    let egress = ports(rendering.manifest.the("NetworkPolicy", "shop").at("/spec/egress"));
    assert_eq!(egress, [(53, "UDP"), (53, "TCP"), (4222, "TCP")]);
}

/// Prometheus selects by labels that everybody chooses otherwise.
#[test]
fn labels_and_namespace_of_monitoring_objects_can_be_chosen() {
    let rendering = service(&[
        "metrics.serviceMonitor.enabled=true",
        "metrics.serviceMonitor.labels.release=prometheus",
        "metrics.serviceMonitor.namespace=monitoring",
        "metrics.prometheusRule.enabled=true",
        "metrics.prometheusRule.labels.release=prometheus",
        "metrics.prometheusRule.namespace=monitoring",
        "relay.mode=deployment",
    ]);
    for kind in ["ServiceMonitor", "PrometheusRule"] {
        let object = rendering.manifest.the(kind, "shop");
        assert_eq!(object.at("/metadata/labels/release"), "prometheus");
        assert_eq!(object.at("/metadata/namespace"), "monitoring");
    }
    let monitor = rendering.manifest.the("ServiceMonitor", "shop");
    assert_eq!(monitor.at("/spec/endpoints/0/port"), "http");
    assert_eq!(monitor.at("/spec/endpoints/0/path"), "/metrics");
    // It reads the relay as well: every label that it selects by is on both Services.
    for name in ["shop", "shop-relay"] {
        let labels = rendering.manifest.the("Service", name).at("/metadata/labels").clone();
        for (label, value) in monitor.at("/spec/selector/matchLabels").as_object().unwrap() {
            assert_eq!(labels[label], *value, "{name}");
        }
    }
}
