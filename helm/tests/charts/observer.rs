//! Tests the observer in the chart `mesh`.

use charts::{Object, Rendering, Values};
use serde_json::{Value, json};

use super::{helm, mesh};

const NAME: &str = "shop-mesh-observer";

/// Values that render every object and variable of the observer.
pub(super) const EVERYTHING: [&str; 11] = [
    "nats.existingSecret=operator-nats",
    "nats.tls.caSecret=nats-ca",
    "observer.nats.existingSecret=observer-nats",
    "observer.database.tls.caSecret=database-ca",
    "observer.auth.proxy.userHeader=X-Forwarded-User",
    "observer.auth.proxy.networks={10.0.0.0/8}",
    "observer.auth.proxy.operators={ada,grace}",
    "observer.networkPolicy.from[0].podSelector.matchLabels.app=proxy",
    "observer.pathPrefix=/observer",
    "networkPolicy.enabled=true",
    "metrics.prometheusRule.enabled=true",
];

/// The minimal values that install the observer, plus `set`.
pub(super) fn values(set: &[&str]) -> Values {
    let least =
        ["nats.url=nats://n:4222", "observer.database.existingSecret=db", "observer.auth.existingSecret=logins"];
    least.iter().chain(set).fold(Values::of_a_mesh(), |values, value| values.set(value))
}

fn render(set: &[&str]) -> Rendering {
    helm().template("mesh", &values(set)).unwrap()
}

fn variable<'a>(rendering: &'a Rendering, name: &str) -> &'a Value {
    Object::variable(rendering.manifest.the("Deployment", NAME).container("observer"), name)
}

#[test]
fn the_observer_and_its_alerts_are_off_by_default() {
    let set = ["metrics.prometheusRule.enabled=true", "networkPolicy.enabled=true"];
    for rendering in [mesh(&set), mesh(&[set[0], "observer=null"])] {
        assert!(rendering.manifest.objects().all(|object| !object.name().contains("observer")));
        assert!(!rendering.text.contains("observer_"));
    }
}

#[test]
fn unsafe_or_incomplete_values_are_refused_naming_the_missing_one() {
    let proxy = "observer.auth.proxy.userHeader=X-User";
    let networks = "observer.auth.proxy.networks={10.0.0.0/8}";
    let cases: [(&[&str], &str); 7] = [
        (&["observer.auth.existingSecret="], "set observer.auth.existingSecret"),
        (&["observer.database.existingSecret="], "set observer.database.existingSecret"),
        (&["nats.existingSecret=operator-nats"], "observer.nats.existingSecret is required"),
        (&["observer.auth.viewersKey=", "observer.auth.operatorsKey="], "no token would be read"),
        (&[proxy], "observer.auth.proxy.networks is required"),
        (&[proxy, networks], "needs networkPolicy.enabled"),
        (&[proxy, networks, "networkPolicy.enabled=true"], "observer.networkPolicy.from"),
    ];
    for (set, expected) in cases {
        let refusal = helm().template("mesh", &values(set)).map(|rendering| rendering.text).unwrap_err();
        assert!(refusal.contains(expected), "{set:?}: {refusal}");
    }
}

#[test]
fn secrets_are_referenced_and_operator_credentials_are_not_mounted() {
    let rendering = render(&EVERYTHING);
    for (name, secret, key) in [
        ("OBSERVER_DATABASE_URL", "db", "uri"),
        ("OBSERVER_VIEWER_TOKENS", "logins", "viewers"),
        ("OBSERVER_OPERATOR_TOKENS", "logins", "operators"),
    ] {
        assert_eq!(variable(&rendering, name)["valueFrom"]["secretKeyRef"], json!({ "name": secret, "key": key }));
    }
    assert_eq!(variable(&rendering, "OBSERVER_OPERATORS")["value"], "ada,grace");
    assert_eq!(variable(&rendering, "PGSSLMODE")["value"], "verify-ca");
    let volumes = rendering.manifest.the("Deployment", NAME).pod()["volumes"].as_array().unwrap();
    let mounted: Vec<&Value> = volumes.iter().map(|volume| &volume["secret"]["secretName"]).collect();
    assert_eq!(mounted, ["observer-nats", "nats-ca", "database-ca"]);
    // The Job still uses the operator's credentials.
    assert!(rendering.manifest.of("Job")[0].pod()["volumes"].to_string().contains("operator-nats"));
}

#[test]
fn allowed_hosts_are_set_and_ingress_is_denied_by_default() {
    let rendering = render(&["observer.hosts={flows.example.org}", "networkPolicy.enabled=true"]);
    let hosts: Vec<&str> =
        variable(&rendering, "OBSERVER_ALLOWED_HOSTS")["value"].as_str().unwrap().split(',').collect();
    assert!(hosts.contains(&"flows.example.org") && hosts.contains(&"shop-mesh-observer.default.svc"), "{hosts:?}");
    let selector = rendering.manifest.the("Deployment", NAME).at("/spec/selector");
    assert_eq!(*rendering.manifest.the("Service", NAME).at("/spec/selector"), selector["matchLabels"]);
    let policy = rendering.manifest.the("NetworkPolicy", NAME).at("/spec");
    assert_eq!((&policy["podSelector"], &policy["policyTypes"]), (selector, &json!(["Ingress", "Egress"])));
    assert_eq!(policy.get("ingress"), None);
    let ports: Vec<&Value> =
        policy["egress"].as_array().unwrap().iter().map(|rule| &rule["ports"][0]["port"]).collect();
    assert_eq!(ports, [53, 4222, 5432]);
}

#[test]
fn the_observer_gets_the_port_and_path_prefix_of_its_proxy() {
    let rendering = render(&["observer.hosts={example.org:8443}", "observer.pathPrefix=/tools/observer"]);
    assert!(variable(&rendering, "OBSERVER_ALLOWED_HOSTS")["value"].as_str().unwrap().starts_with("example.org:8443,"));
    assert_eq!(variable(&rendering, "OBSERVER_PATH_PREFIX")["value"], "/tools/observer");
}

#[test]
fn the_observer_is_scraped_whenever_the_alerts_are_installed() {
    assert!(render(&[]).manifest.of("ServiceMonitor").is_empty());
    let rendering =
        render(&["metrics.prometheusRule.enabled=true", "metrics.prometheusRule.labels.release=prometheus"]);
    let monitor = rendering.manifest.the("ServiceMonitor", NAME);
    assert_eq!(monitor.at("/metadata/labels/release"), "prometheus");
    assert_eq!(monitor.at("/spec/endpoints/0/honorLabels"), true);
    let labels = rendering.manifest.the("Service", NAME).at("/metadata/labels");
    assert!(
        monitor
            .at("/spec/selector/matchLabels")
            .as_object()
            .unwrap()
            .iter()
            .all(|(name, value)| labels[name] == *value)
    );
    // The Prometheus operator names a job after its Service.
    assert!(rendering.text.contains(&format!("job=\"{NAME}\"")));
}
