//! Checks the docs about production against the rendered charts.

use charts::{Helm, Manifest, Values, read};
use sagamesh_testkit::install::HelmMajor;
use serde_json::{Value, json};

/// Renders the shop's production example.
async fn shop() -> Manifest {
    let helm = Helm::find(HelmMajor::Four).await.unwrap();
    helm.template("shop", &Values::new().file("helm/examples/values-shop-existing-nats.yaml")).unwrap().manifest
}

#[tokio::test]
async fn network_policies_admit_only_the_documented_callers() {
    let shop = shop().await;
    let blocks = charts::blocks(&read("docs/security.md").unwrap(), "yaml");
    let documented: Value = serde_saphyr::from_str(&blocks[0]).unwrap();
    let space =
        |name: &str| json!([{ "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": name } } }]);
    let pods = |name: &str| json!([{ "podSelector": { "matchLabels": { "app.kubernetes.io/name": name } } }]);
    for (service, callers) in
        [("orders", space("gateway")), ("payments", pods("back-office")), ("inventory", pods("warehouse"))]
    {
        let ingress = shop.the("NetworkPolicy", &format!("shop-{service}")).at("/spec/ingress").as_array().unwrap();
        let let_in: Vec<&Value> = ingress.iter().map(|rule| &rule["from"]).collect();
        assert_eq!(let_in, [&callers, &space("monitoring")], "{service}");
        assert_eq!(documented[service]["networkPolicy"]["httpFrom"], callers, "{service}");
    }
}

/// Without monitoring, failures go unnoticed; without egress to the mail server, customers get no mail.
#[tokio::test]
async fn the_shop_is_monitored_and_reaches_its_mail_server() {
    let shop = shop().await;
    let page = read("docs/install/shop.md").unwrap();
    let services = shop.of("Deployment");
    assert_eq!(services.len(), 4, "{services:?}");
    let monitored =
        Values::new().file("helm/examples/values-production.yaml").file("helm/examples/values-monitoring.yaml");
    let monitored = Helm::find(HelmMajor::Four).await.unwrap().template("shop", &monitored).unwrap().manifest;
    for service in services {
        for kind in ["ServiceMonitor", "PrometheusRule"] {
            for shop in [&shop, &monitored] {
                assert_eq!(shop.the(kind, service.name()).at("/metadata/labels/release"), "prometheus", "{service:?}");
            }
        }
    }
    // 465 is the default port of `smtps://`.
    assert!(page.contains("`smtps://shop:p%40ss@mail.example.org`"));
    for shop in [shop, monitored] {
        let egress = shop.the("NetworkPolicy", "shop-notifications").at("/spec/egress").as_array().unwrap();
        assert!(egress.contains(&json!({ "ports": [{ "port": 465, "protocol": "TCP" }] })), "{egress:?}");
    }
}

/// The namespace may also hold volumes of other releases.
#[tokio::test]
async fn trial_cleanup_selects_only_its_own_volumes() {
    let helm = Helm::find(HelmMajor::Four).await.unwrap();
    let trial = helm.template("shop", &Values::new().file("helm/examples/values-shop-trial.yaml")).unwrap();
    let of = |label: &str| -> Vec<String> {
        let label = format!("/spec/selector/matchLabels/app.kubernetes.io~1{label}");
        let servers = trial.manifest.of("StatefulSet");
        servers.iter().map(|server| server.at(&label).as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(of("instance"), ["shop", "shop"]);
    let mut components = of("component");
    components.sort();
    let selector = format!("app.kubernetes.io/instance=shop,app.kubernetes.io/component in ({})", components.join(","));
    assert!(
        read("docs/install/shop.md").unwrap().contains(&selector),
        "docs/install/shop.md does not select by {selector}"
    );
}
