//! Tests when the Jobs run that check and apply declarations. The system tests of `meshctl` run them against NATS.

use charts::{Manifest, Object, Values};

use super::api_server::{installed, upgrade};
use super::{mesh, service};

const DECLARED: &str = "provisioning.service=orders,migrations.mode=hook,networkPolicy.enabled=true";

/// The subcommand of each hook of this event, in order, and `--if-reachable` if it has that flag.
pub(crate) fn steps(manifest: &Manifest, event: &str) -> Vec<String> {
    let step = |job: &Object| {
        let words = job.pod()["containers"][0]["args"].as_array().unwrap().iter().map(|word| word.as_str().unwrap());
        Vec::from_iter(words.filter(|word| ["plan", "migrate", "describe", "apply", "--if-reachable"].contains(word)))
            .join(" ")
    };
    manifest.hook_jobs(event).into_iter().map(step).collect()
}

#[test]
fn the_order_is_check_migrate_start_apply() {
    let manifest = service(&[DECLARED]).manifest;
    assert_eq!(steps(&manifest, "pre-install"), ["plan", "migrate", "apply"]);
    assert_eq!(steps(&manifest, "pre-upgrade"), ["plan", "migrate", "describe", "apply"]);
    for event in ["pre-install", "pre-upgrade"] {
        // Argo CD runs hooks of equal weight at once.
        assert!(manifest.hook_jobs(event).is_sorted_by(|a, b| a.hook_weight() < b.hook_weight()));
    }
}

/// A hook runs before the release's own objects exist.
#[test]
fn a_build_is_started_first_with_the_environment_of_its_pods_unless_it_may_need_the_releases_objects() {
    let manifest = service(&["provisioning.service=orders,extraEnv[0].name=REGION,extraEnv[0].value=eu"]).manifest;
    let job = manifest.the("Job", "shop-start");
    let pods = manifest.the("Deployment", "shop");
    assert_eq!(job.pod()["initContainers"], pods.pod()["initContainers"]);
    let start = job.container("start");
    let serve = pods.container("serve");
    assert_eq!(start["env"][0]["name"], "SAGAMESH_TRY_START");
    assert_eq!(start["env"].as_array().unwrap()[1..], serve["env"].as_array().unwrap()[..]);
    assert_eq!([&start["image"], &start["volumeMounts"]], [&serve["image"], &serve["volumeMounts"]]);

    let own = "extraObjects[0].apiVersion=v1,extraObjects[0].kind=Secret,extraObjects[0].metadata.name=own";
    let manifest = service(&["provisioning.service=orders,extraEnvFrom[0].secretRef.name=own", own]).manifest;
    assert_eq!(steps(&manifest, "pre-upgrade"), ["apply"]);
}

/// `helm uninstall` leaves a finished Job behind after a refused upgrade, and a reinstall would adopt it.
#[test]
fn a_plain_job_does_not_take_the_name_of_one_that_exists() {
    let file = "helm/examples/values-production.yaml";
    let names = |installed_as: &str| {
        let cluster = installed(&Values::new().file(file).release(installed_as));
        let manifest = upgrade(&cluster, "shop", file, "orders.provisioning.service=orders").unwrap();
        Vec::from_iter(manifest.of("Job").into_iter().filter(|job| !job.is_hook()).map(|job| job.name().to_owned()))
    };
    let first = names("other");
    let again = names("shop");
    assert!(first.len() == 2 && first.iter().all(|name| !again.contains(name)), "{first:?} {again:?}");
}

#[test]
fn the_files_and_the_network_policy_of_a_hook_are_earlier_hooks() {
    let manifest = service(&[DECLARED]).manifest;
    for event in ["pre-install", "pre-upgrade", "pre-rollback"] {
        let first = manifest.hook_jobs(event)[0];
        let name = first.pod()["volumes"][0]["configMap"]["name"].as_str().unwrap();
        for input in ["ConfigMap", "NetworkPolicy"].map(|kind| manifest.the(kind, name)) {
            assert!(input.runs_on(event) && input.hook_weight() < first.hook_weight(), "{event}: {input:?}");
        }
    }
}

/// A hook deletes the Job of its name, so `--atomic` would delete the log of a refusal.
#[test]
fn a_rollback_passes_without_nats_and_keeps_the_log_of_a_refusal() {
    let manifest = service(&[DECLARED]).manifest;
    assert_eq!(steps(&manifest, "pre-rollback"), ["apply --if-reachable"]);
    let rollback = manifest.hook_jobs("pre-rollback")[0];
    assert!(manifest.hook_jobs("pre-upgrade").iter().all(|job| job.name() != rollback.name()));
}

/// After a refused upgrade, Helm 3 would fail the rollback with "no Job with the name ... found".
#[test]
fn under_helm_3_a_rollback_first_deletes_the_plain_jobs_of_its_revision() {
    let file = "helm/examples/values-production.yaml";
    let cluster = installed(&Values::new().file(file));
    let manifest = upgrade(&cluster, "shop", file, "orders.provisioning.service=orders").unwrap();
    let plain = Vec::from_iter(manifest.of("Job").into_iter().filter(|job| !job.is_hook()).map(Object::name));
    assert_eq!(plain.len(), 2);
    assert_eq!(Vec::from_iter(manifest.hook_jobs("pre-rollback").into_iter().map(Object::name)), plain);
}

/// The runbooks restore a lost stream or consumer by an upgrade that changes nothing.
#[test]
fn argo_cd_runs_the_plain_jobs_on_every_sync() {
    for manifest in [mesh(&[]).manifest, service(&[DECLARED]).manifest] {
        let job = manifest.of("Job").into_iter().find(|job| !job.is_hook()).unwrap();
        assert_eq!(job.at("/metadata/annotations/argocd.argoproj.io~1hook"), "Sync");
    }
}

/// Argo CD renders without a cluster, and runs the hooks of an upgrade on its first sync too.
#[test]
fn under_argo_cd_the_new_build_starts_with_the_pods_account_once_that_exists() {
    let manifest = service(&[DECLARED]).manifest;
    let start = manifest.the("Job", "shop-start");
    let pods = manifest.the("Deployment", "shop");
    assert_eq!([&start.pod()["serviceAccountName"], &pods.pod()["serviceAccountName"]], ["shop", "shop"]);
    let apply = manifest.the("Job", "shop-apply");
    for (object, wave) in [(manifest.the("ServiceAccount", "shop"), "-3"), (start, "-2"), (apply, "-1")] {
        assert_eq!(object.at("/metadata/annotations/argocd.argoproj.io~1sync-wave"), wave);
    }
    for job in [start, apply] {
        assert_eq!(job.at("/metadata/annotations/argocd.argoproj.io~1hook"), "Sync");
    }
}

#[test]
fn the_migration_hook_uses_an_existing_service_account() {
    let manifest = service(&[DECLARED, "serviceAccount.create=false,serviceAccount.name=cloud-sql"]).manifest;
    assert_eq!(manifest.the("Job", "shop-migrate").pod()["serviceAccountName"], "cloud-sql");
}

#[test]
fn a_tag_and_an_override_may_have_only_digits() {
    let numbers = "image.tag=4812,provisioning.image.tag=20270102,provisioning.override=123456789012";
    let manifest = service(&[DECLARED, numbers]).manifest;
    assert_eq!(manifest.the("Deployment", "shop").container("serve")["image"], "shop/orders:4812");
    let check = manifest.the("Job", "shop-check").container("streams");
    assert_eq!(check["image"], "sagamesh/meshctl:20270102");
    assert_eq!(Object::variable(check, "MESH_OVERRIDE")["value"], "123456789012");
    assert!(super::refusal(&["provisioning.override=true"]).contains("override"));
}
