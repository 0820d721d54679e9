//! Tests the network policies, and the labels of monitoring objects.

use charts::{Object, Rendering};
use serde_json::{Value, json};

use super::{mesh, service};

fn ports(rules: &Value) -> Vec<(u64, &str)> {
    let rules = rules.as_array().unwrap().iter().flat_map(|rule| rule["ports"].as_array().unwrap());
    rules.filter_map(|port| Some((port["port"].as_u64()?, port["protocol"].as_str()?))).collect()
}

#[test]
fn there_is_no_policy_by_default() {
    assert!(service(&[]).manifest.of("NetworkPolicy").is_empty());
}

/// A policy that blocks DNS, metrics or a server breaks the service.
#[test]
fn a_policy_allows_all_traffic_that_the_service_needs() {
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
        // DNS over UDP and TCP, NATS, the database, the collector.
        let expected = [(53, "UDP"), (53, "TCP"), (4222, "TCP"), (5432, "TCP"), (4318, "TCP")];
        assert_eq!(ports(policy.at("/spec/egress")), expected, "{name}");
        let metrics = json!([{ "namespaceSelector": { "matchLabels": { "name": "monitoring" } } }]);
        let ingress = policy.at("/spec/ingress").as_array().unwrap();
        assert!(ingress.iter().any(|rule| rule["from"] == metrics && rule["ports"][0]["port"] == "http"), "{name}");
    }
    let serving = rendering.manifest.the("NetworkPolicy", "shop").at("/spec/ingress/0");
    assert_eq!(serving["from"], json!([{ "podSelector": {} }]));
}

/// With a pooler there are two database endpoints, and the migration hook needs its own policy because it runs first.
#[test]
fn the_service_and_the_hook_reach_both_pooler_and_server() {
    let rendering = service(&[
        "networkPolicy.enabled=true",
        "networkPolicy.database.port=6432",
        "database.relay.existingSecret=direct",
        "migrations.mode=hook",
    ]);
    let egress = |name| ports(rendering.manifest.the("NetworkPolicy", name).at("/spec/egress")).to_vec();
    assert_eq!(egress("shop"), [(53, "UDP"), (53, "TCP"), (4222, "TCP"), (6432, "TCP"), (5432, "TCP")]);
    assert_eq!(egress("shop-migrate"), [(53, "UDP"), (53, "TCP"), (6432, "TCP"), (5432, "TCP")]);
    let policy = rendering.manifest.the("NetworkPolicy", "shop-migrate");
    let hook = rendering.manifest.the("Job", "shop-migrate");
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

/// In a default-deny namespace, Jobs and test pods need egress too.
#[test]
fn jobs_and_test_pods_get_only_the_egress_they_need() {
    let of_service = service(&["networkPolicy.enabled=true"]);
    let of_mesh = mesh(&["networkPolicy.enabled=true"]);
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

/// A policy matches the port of the DNS pod, not that of its Service.
#[test]
fn dns_ports_are_configurable() {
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
fn a_service_without_a_database_gets_no_database_egress() {
    let rendering = service(&["networkPolicy.enabled=true", "database.enabled=false"]);
    let egress = ports(rendering.manifest.the("NetworkPolicy", "shop").at("/spec/egress"));
    assert_eq!(egress, [(53, "UDP"), (53, "TCP"), (4222, "TCP")]);
}

/// Each Prometheus installation selects by different labels.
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
    // The monitor also scrapes the relay: both Services carry every label that it selects by.
    for name in ["shop", "shop-relay"] {
        let labels = rendering.manifest.the("Service", name).at("/metadata/labels").clone();
        for (label, value) in monitor.at("/spec/selector/matchLabels").as_object().unwrap() {
            assert_eq!(labels[label], *value, "{name}");
        }
    }
}
