//! Tests the charts as dependencies of a team's own chart.

use std::fs;
use std::os::unix::fs::symlink;

use charts::{Manifest, Values, read, root};
use serde_json::{Value, json};

use super::hooks::steps;
use super::{helm, helms};

/// Renders, with both Helms, a parent that has this chart under an alias, and these values for it in its `values.yaml`.
fn wrapped(chart: &str, values: &Value) -> [Manifest; 2] {
    let parent = charts::scratch().unwrap();
    let write = |name: &str, content: Value| fs::write(parent.path().join(name), content.to_string()).unwrap();
    let dependency = json!({ "name": chart, "alias": "inner", "version": "*" });
    write(
        "Chart.yaml",
        json!({ "apiVersion": "v2", "name": "team", "version": "1.0.0", "dependencies": [dependency] }),
    );
    write("values.yaml", json!({ "global": { "defaultSecrets": true }, "inner": values }));
    fs::create_dir(parent.path().join("charts")).unwrap();
    symlink(root().join("helm").join(chart), parent.path().join("charts").join(chart)).unwrap();
    helms().map(|helm| helm.template(parent.path().to_str().unwrap(), &Values::new()).unwrap().manifest)
}

#[test]
fn a_wrapped_service_is_checked_before_an_upgrade_and_by_the_pods_of_a_first_install() {
    let mut values: Value = serde_saphyr::from_str(&read("helm/values/orders.yaml").unwrap()).unwrap();
    values["image"]["tag"] = json!("0.1.0");
    for manifest in wrapped("service", &values) {
        assert_eq!(steps(&manifest, "pre-upgrade"), ["plan", "apply"]);
        let containers = manifest.of("Deployment")[0].containers();
        assert_eq!(containers[0]["args"][1], "plan");
        let has_deploy_key = |container: &&Value| container.to_string().contains("deploy-credentials");
        assert_eq!(Vec::from_iter(containers.iter().map(has_deploy_key)), [true, false, false]);
    }
}

/// On a first install, a hook would wait for the stream that the release has yet to create.
#[test]
fn beside_the_mesh_all_services_are_checked_before_any_applies_and_none_needs_nats() {
    let declared = "orders.provisioning.service=orders,payments.provisioning.service=payments";
    let values = Values::new().file("helm/examples/values-shop-trial.yaml").set(declared);
    let manifest = helm().template("shop", &values).unwrap().manifest;
    assert!(manifest.objects().all(|object| !object.runs_on("pre-install")));
    assert_eq!(manifest.of("Job").iter().filter(|job| !job.is_hook()).count(), 3);
    let expected = ["plan", "plan", "plan", "apply", "apply"].map(|verb| format!("{verb} --if-reachable"));
    assert_eq!(steps(&manifest, "pre-upgrade"), expected);
}

#[test]
fn an_aliased_mesh_uses_the_operators_secret_and_its_parents_values() {
    let mut values = json!({ "podSecurityContext": { "runAsUser": "", "fsGroup": 0 }, "image": { "tag": 20_270_102 } });
    values["provisioning"] = json!({ "streamReplicas": 1, "maxBytes": -1 });
    for manifest in wrapped("mesh", &values) {
        let pod = manifest.of("Job")[0].pod();
        assert_eq!(pod["volumes"][1]["secret"]["secretName"], "operator-nats");
        assert_eq!(pod["securityContext"].get("runAsUser"), None);
        assert_eq!(pod["securityContext"]["fsGroup"], 0);
        assert_eq!(pod["containers"][0]["image"], "sagamesh/meshctl:20270102");
    }
}
