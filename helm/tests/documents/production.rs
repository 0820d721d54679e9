//! Checks the docs about production against the example values.

use charts::read;
use serde_json::{Value, json};

/// Reads a YAML file with one document.
fn yaml(path: &str) -> Value {
    serde_saphyr::from_str(&read(path).unwrap()).unwrap()
}

/// Follows `docs/operate.md`, with one extra pod per Deployment during a rollout.
#[test]
fn max_connections_covers_the_service_at_full_scale() {
    const PER_PROCESS: u64 = 21;
    const FOR_PEOPLE: u64 = 10;
    let service = yaml("helm/examples/values-service-keda.yaml");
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
    let granted = charts::blocks(&read("docs/security.md").unwrap(), "sql").remove(0);
    let granted = granted.split(';').map(str::trim).filter(|statement| !statement.is_empty());
    let expected: Vec<&str> = std::iter::once("create role orders_service").chain(granted).collect();
    assert_eq!(cluster["spec"]["bootstrap"]["initdb"]["postInitApplicationSQL"], json!(expected));

    let name = cluster["metadata"]["name"].as_str().unwrap();
    let service = yaml("helm/examples/values-service-keda.yaml");
    let database = &service["database"];
    let role = &cluster["spec"]["managed"]["roles"][0];
    assert_eq!(role["name"], "orders_service");
    assert_eq!(role["passwordSecret"]["name"], database["existingSecret"]);
    assert_eq!(database["migration"]["existingSecret"], format!("{name}-app"));
    assert_eq!(database["tls"]["caSecret"], format!("{name}-ca"));
    let shop = yaml("helm/examples/values-shop-existing-nats.yaml");
    assert_eq!(shop["orders"]["database"], *database);
    assert_eq!(yaml("helm/examples/values-production.yaml")["orders"]["database"], *database);
}

/// A server with a full disk accepts events again only after a restart; a full stream just refuses them, and they wait in the
/// outbox.
#[test]
fn the_stream_is_full_before_the_disk_is() {
    let nats = yaml("helm/examples/values-nats-official.yaml");
    let bytes = |size: &Value| size.as_str().unwrap().strip_suffix("Gi").unwrap().parse::<u64>().unwrap() << 30;
    let files = &nats["config"]["jetstream"]["fileStore"];
    let store = bytes(&files["maxSize"]);
    let disk = bytes(&files["pvc"]["size"]);
    let [mesh, shop] = ["mesh", "shop"].map(|chart| yaml(&format!("helm/examples/values-{chart}-existing-nats.yaml")));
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
    let blocks = charts::blocks(&read("docs/another-site.md").unwrap(), "yaml");
    let second: Value =
        serde_saphyr::from_str(blocks.iter().find(|block| block.contains("remotes:")).unwrap()).unwrap();
    assert!(second["config"]["serverNamePrefix"].is_null() && second["statefulSet"]["name"] == "two", "{second}");
}

#[test]
fn the_publishing_commands_name_the_current_chart_version() {
    let version = yaml("helm/shop/Chart.yaml")["version"].as_str().unwrap().to_owned();
    let page = read("docs/install/own-servers.md").unwrap();
    for documented in [format!("\"$chart-{version}.tgz\""), format!("`--version {version}`")] {
        assert!(page.contains(&documented), "docs/install/own-servers.md does not say {documented}");
    }
}
