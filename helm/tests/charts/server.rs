//! Tests the NATS servers of the chart `mesh`: their memory, their shutdown, and upgrades that would remove them.

use charts::{Object, Values, root};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::{RUNTIME, helm, helms};

const PRODUCTION: &str = "helm/examples/values-production.yaml";
const TRIAL: &str = "helm/examples/values-shop-trial.yaml";
const OWN_NATS: &str = "helm/examples/values-shop-production.yaml";

fn server(set: &str) -> Values {
    Values::new().set("server.enabled=true,global.defaultSecrets=true").set(set)
}

#[test]
fn gomemlimit_is_below_the_memory_limit_in_any_notation() {
    let limit = |values: Values, name: &str| {
        let manifest = helm().template("mesh", &values).unwrap().manifest;
        let variables = manifest.the("StatefulSet", name).container("nats")["env"].as_array().unwrap();
        variables.iter().find(|variable| variable["name"] == "GOMEMLIMIT").map(|found| found["value"].clone())
    };
    for (written, bytes) in
        [("1.5Gi", 3_u64 << 29), ("500M", 500_000_000), ("2e9", 2_000_000_000), ("4000000000", 4_000_000_000)]
    {
        let found = limit(server(&format!("server.resources.limits.memory={written}")), "nats");
        assert_eq!(found, Some(json!((bytes * 9 / 10).to_string())), "{written}");
    }
    assert_eq!(limit(server("server.resources.limits=null"), "nats"), None);
    let of_trial = limit(Values::new().set("global.devStack.enabled=true"), "shop-dev-nats");
    assert_eq!(of_trial, Some(json!(((512_u64 << 20) * 9 / 10).to_string())));
}

#[test]
fn a_server_enters_lame_duck_mode_and_ends_before_it_is_killed() {
    let manifest = helm().template("mesh", &server("server.replicas=3")).unwrap().manifest;
    let config = manifest.the("ConfigMap", "nats-config").at("/data/nats.conf").as_str().unwrap();
    let setting = |name: &str| config.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap();
    let servers = manifest.the("StatefulSet", "nats");
    let hook = &servers.container("nats")["lifecycle"]["preStop"]["exec"]["command"];
    assert_eq!(*hook, json!(["nats-server", "--signal", format!("ldm={}", setting("pid_file"))]));
    let seconds = |name: &str| setting(name).trim_end_matches('s').parse::<u64>().unwrap();
    let needed = seconds("lame_duck_grace_period") + seconds("lame_duck_duration");
    assert!(needed < servers.pod()["terminationGracePeriodSeconds"].as_u64().unwrap());
}

/// Starts a fake API server that answers Helm's `lookup` with the ConfigMaps of a shop release, and returns its address. `cargo
/// xtask cluster` tests against a real one.
fn installed(values: &Values) -> String {
    let manifest = helm().template("shop", values).unwrap().manifest;
    let maps: Vec<Object> = manifest.of("ConfigMap").into_iter().cloned().collect();
    let listener = RUNTIME.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    RUNTIME.spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let (mut socket, mut head) = (BufReader::new(socket), String::new());
            while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await.unwrap() > 0 {}
            let found = resource(head.split([' ', '?']).nth(1).unwrap_or_default(), &maps);
            let (status, body) = found.map_or(("404 Not Found", String::new()), |body| ("200 OK", body.to_string()));
            let reply =
                format!("HTTP/1.1 {status}\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n{body}");
            socket.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    address
}

fn resource(path: &str, maps: &[Object]) -> Option<Value> {
    if path == "/api/v1" {
        let resource = json!({ "name": "configmaps", "kind": "ConfigMap", "namespaced": true });
        return Some(json!({ "kind": "APIResourceList", "groupVersion": "v1", "resources": [resource] }));
    }
    match path.strip_prefix("/api/v1/namespaces/default/configmaps")? {
        "" => Some(
            json!({ "apiVersion": "v1", "kind": "ConfigMapList", "items": Vec::from_iter(maps.iter().map(|map| &map.0)) }),
        ),
        name => maps.iter().find(|map| map.name() == &name[1..]).map(|map| map.0.clone()),
    }
}

#[test]
fn an_upgrade_that_would_remove_nats_is_refused_unless_it_is_allowed() {
    let three = installed(&Values::new().file(PRODUCTION));
    let one = installed(&Values::new().file(PRODUCTION).set("mesh.server.replicas=1"));
    let trial = installed(&Values::new().file(TRIAL));
    for (cluster, release, file, set, refusal) in [
        (&three, "shop", OWN_NATS, "", Some("the release has 3, and these values leave 0")),
        (&three, "shop", PRODUCTION, "mesh.enabled=false", Some("because mesh.enabled is false")),
        (&three, "shop", PRODUCTION, "mesh.server.replicas=1", Some("the release has 3, and these values leave 1")),
        (&one, "shop", PRODUCTION, "", Some("a single NATS server into a cluster")),
        (&trial, "shop", PRODUCTION, "", Some("the release has 1, and these values leave 0")),
        (&three, "shop", OWN_NATS, "global.allowNatsRemoval=true", None),
        (&three, "shop", PRODUCTION, "mesh.enabled=false,global.allowNatsRemoval=true", None),
        (&three, "shop", PRODUCTION, "", None),
        (&three, "shop", PRODUCTION, "mesh.server.replicas=5", None),
        (&trial, "shop", TRIAL, "", None),
        (&three, "another", OWN_NATS, "", None),
    ] {
        let line = format!(
            "template {release} helm/shop --is-upgrade --dry-run=server --kube-apiserver {cluster} --values {file} --set={set}"
        );
        // Use Helm 3, which sends the cluster only the lookups.
        let found = helms()[1].run(&Vec::from_iter(line.split(' ')), &root()).err();
        match (&found, refusal) {
            (Some(found), Some(why)) => {
                assert!(found.contains(why) && found.contains("allowNatsRemoval=true"), "{found}");
            }
            _ => assert_eq!(found.as_deref(), refusal, "{line}"),
        }
    }
}
