//! Checks the docs about production against the rendered charts and the example values.

use charts::{Helm, Manifest, Values, read};
use serde_json::{Value, json};
use testkit::install::HelmMajor;

/// Reads a YAML file with one document.
fn yaml(path: &str) -> Value {
    serde_saphyr::from_str(&read(path).unwrap()).unwrap()
}

/// The first block of a page in this language.
fn block(page: &str, language: &str) -> String {
    charts::blocks(&read(page).unwrap(), language).remove(0)
}

/// Uses the formula of `docs/operate.md`, with one extra pod per Deployment during a rollout.
#[test]
fn max_connections_covers_the_service_at_full_scale() {
    const PER_PROCESS: u64 = 21;
    const FOR_PEOPLE: u64 = 10;
    let service = yaml("helm/examples/values-service-production.yaml");
    let pods = service["autoscaling"]["maxReplicas"].as_u64().unwrap();
    let relays = yaml("helm/service/values.yaml")["relay"]["replicaCount"].as_u64().unwrap();
    let cluster = yaml("helm/examples/postgres-cluster.yaml");
    let allowed = cluster["spec"]["postgresql"]["parameters"]["max_connections"].as_str().unwrap();
    let needed = (pods + 1 + relays + 1) * PER_PROCESS + FOR_PEOPLE;
    assert!(needed <= allowed.parse::<u64>().unwrap(), "{needed} connections, of which {allowed} are allowed");
}

#[test]
fn the_database_has_the_roles_and_secrets_that_the_examples_name() {
    let cluster = yaml("helm/examples/postgres-cluster.yaml");
    let granted = block("docs/security.md", "sql");
    let granted = granted.split(';').map(str::trim).filter(|statement| !statement.is_empty());
    let expected: Vec<&str> = std::iter::once("create role orders_service").chain(granted).collect();
    assert_eq!(cluster["spec"]["bootstrap"]["initdb"]["postInitApplicationSQL"], json!(expected));

    let name = cluster["metadata"]["name"].as_str().unwrap();
    let service = yaml("helm/examples/values-service-production.yaml");
    let database = &service["database"];
    let role = &cluster["spec"]["managed"]["roles"][0];
    assert_eq!(role["name"], "orders_service");
    assert_eq!(role["passwordSecret"]["name"], database["existingSecret"]);
    assert_eq!(database["migration"]["existingSecret"], format!("{name}-app"));
    assert_eq!(database["tls"]["caSecret"], format!("{name}-ca"));
    let shop = yaml("helm/examples/values-shop-production.yaml");
    assert_eq!(shop["orders"]["database"], *database);
    assert_eq!(yaml("helm/examples/values-production.yaml")["orders"]["database"], *database);
}

/// Renders the shop's production example.
async fn shop() -> Manifest {
    let helm = Helm::find(HelmMajor::Four).await.unwrap();
    helm.template("shop", &Values::new().file("helm/examples/values-shop-production.yaml")).unwrap().manifest
}

#[tokio::test]
async fn network_policies_admit_only_the_documented_callers() {
    let shop = shop().await;
    let documented: Value = serde_saphyr::from_str(&block("docs/security.md", "yaml")).unwrap();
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
    let (shop, page) = (shop().await, read("docs/install.md").unwrap());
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

/// A server with a full disk accepts events again only after a restart; a full stream just refuses them, and they wait in the
/// outbox.
#[test]
fn the_stream_is_full_before_the_disk_is() {
    let nats = yaml("helm/examples/values-nats-official.yaml");
    let bytes = |size: &Value| size.as_str().unwrap().strip_suffix("Gi").unwrap().parse::<u64>().unwrap() << 30;
    let files = &nats["config"]["jetstream"]["fileStore"];
    let (store, disk) = (bytes(&files["maxSize"]), bytes(&files["pvc"]["size"]));
    let [mesh, shop] = ["mesh", "shop"].map(|chart| yaml(&format!("helm/examples/values-{chart}-production.yaml")));
    for provisioning in [&mesh["provisioning"], &shop["mesh"]["provisioning"]] {
        let stream = provisioning["maxBytes"].as_u64().unwrap();
        assert!(stream < store && store < disk, "{stream} of {store} of {disk}");
    }
}

/// Any server that joins the cluster could let its clients bypass our permissions.
#[test]
fn nats_routes_require_the_certificate_that_meshctl_creates() {
    let nats = yaml("helm/examples/values-nats-official.yaml");
    let tls = &nats["config"]["cluster"]["tls"];
    assert_eq!(tls["enabled"], true);
    assert_eq!(tls["merge"]["ca_file"], format!("{}/tls.crt", tls["dir"].as_str().unwrap()));
    assert_eq!(tls["secretName"], "nats-routes");
}

/// KEDA asks a consumer's leader at `<server name>.<headless Service>`, so a server must be named like its pod.
#[test]
fn the_servers_of_a_second_site_are_named_like_their_pods() {
    let blocks = charts::blocks(&read("docs/operate.md").unwrap(), "yaml");
    let second: Value =
        serde_saphyr::from_str(blocks.iter().find(|block| block.contains("remotes:")).unwrap()).unwrap();
    assert!(second["config"]["serverNamePrefix"].is_null() && second["statefulSet"]["name"] == "two", "{second}");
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
    assert!(read("docs/install.md").unwrap().contains(&selector), "docs/install.md does not select by {selector}");
}

#[test]
fn the_publishing_commands_name_the_current_chart_version() {
    let version = yaml("helm/shop/Chart.yaml")["version"].as_str().unwrap().to_owned();
    let page = read("docs/install.md").unwrap();
    for documented in [format!("\"$chart-{version}.tgz\""), format!("`--version {version}`")] {
        assert!(page.contains(&documented), "docs/install.md does not say {documented}");
    }
}
