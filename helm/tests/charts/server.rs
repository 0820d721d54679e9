//! Tests the NATS servers of the chart `mesh`: their image, memory, placement and shutdown, and upgrades that would remove them.

use charts::{Manifest, Values};
use serde_json::json;

use super::api_server::{installed, upgrade};
use super::{helm, rendered};

const PRODUCTION: &str = "helm/examples/values-production.yaml";
const TRIAL: &str = "helm/examples/values-shop-trial.yaml";
const OWN_NATS: &str = "helm/examples/values-shop-existing-nats.yaml";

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
        let found = upgrade(cluster, release, file, set).err();
        match (&found, refusal) {
            (Some(found), Some(why)) => {
                assert!(found.contains(why) && found.contains("allowNatsRemoval=true"), "{found}");
            }
            _ => assert_eq!(found.as_deref(), refusal, "{file} {set}"),
        }
    }
}

/// Without `minDomains`, two schedulable nodes allow two servers on one. With more than the cluster has, servers stay pending.
#[test]
fn production_servers_stay_apart_during_a_drain_and_other_values_need_one_node() {
    let platform = Values::new().file("helm/examples/values-platform.yaml");
    for (chart, values, nodes) in [
        ("shop", Values::new().file(PRODUCTION), 3),
        ("mesh", platform.clone(), 3),
        ("mesh", platform.set("server.replicas=1"), 1),
        ("mesh", server("server.replicas=3"), 1),
    ] {
        let manifest = helm().template(chart, &values).unwrap().manifest;
        let constraints = &manifest.the("StatefulSet", "nats").pod()["topologySpreadConstraints"];
        assert_eq!(constraints[0]["whenUnsatisfiable"], "DoNotSchedule");
        assert_eq!(constraints[0]["minDomains"].as_u64().unwrap_or(1), nodes, "{values:?}");
        assert!(constraints[1]["minDomains"].is_null(), "Kubernetes refuses it on a soft constraint");
    }
    assert!(helm().notes("mesh", &server("server.replicas=3")).unwrap().contains("set server.minNodes=3"));
}

/// NATS speaks first, and Istio waits for the client's first bytes on a port without a protocol.
#[test]
fn the_ports_of_nats_declare_tcp() {
    let services = rendered().flat_map(|(_, rendering)| rendering.manifest.of("Service"));
    let ports = services.flat_map(|service| service.at("/spec/ports").as_array().unwrap());
    let of_nats = ports.filter(|port| port["port"] == 4222 || port["port"] == 6222);
    assert_eq!(Vec::from_iter(of_nats.map(|port| &port["appProtocol"])), ["tcp"; 3]);
}

#[test]
fn servers_use_the_global_registry_unless_they_name_one_or_were_installed_without() {
    let image = |manifest: Manifest| manifest.the("StatefulSet", "nats").container("nats")["image"].clone();
    let mirrored = "global.imageRegistry=mirror.example.org,mesh.server.image=nats:2";
    let values = Values::new().file(PRODUCTION).set(mirrored);
    let install = |values: &Values| image(helm().template("shop", values).unwrap().manifest);
    assert_eq!(install(&values), "mirror.example.org/nats:2");
    assert_eq!(install(&values.clone().set("mesh.server.image=own:5000/nats:2")), "own:5000/nats:2");
    let upgrade_from = |values: &Values| image(upgrade(&installed(values), "shop", PRODUCTION, mirrored).unwrap());
    assert_eq!(upgrade_from(&values), "mirror.example.org/nats:2");
    assert_eq!(upgrade_from(&Values::new().file(PRODUCTION)), "nats:2");
}
