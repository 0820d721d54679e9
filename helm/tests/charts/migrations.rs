//! Who brings the tables up to date, and what may go wrong with hooks.

use serde_json::{Value, json};

use super::{helm, refusal, rendered, service};
use charts::{Object, Values};

fn job(rendering: &charts::Rendering) -> &Object {
    rendering.manifest.of("Job")[0]
}

#[test]
fn every_pod_migrates_before_it_starts() {
    let rendering = service(&["relay.mode=deployment"]);
    for name in ["shop", "shop-relay"] {
        let start = rendering.manifest.the("Deployment", name).pod()["initContainers"].clone();
        assert_eq!(start[0]["args"], json!(["migrate"]));
        assert_eq!(start.as_array().unwrap().len(), 1);
    }
    assert!(rendering.manifest.of("Job").is_empty());
}

#[test]
fn meshctl_migrates_and_relays_for_a_service_in_another_language() {
    let rendering = service(&["relay.of=receipts"]);
    let pod = rendering.manifest.the("Deployment", "shop").pod();
    for (container, subcommand) in [(&pod["initContainers"][0], "migrate"), (&pod["containers"][0], "serve")] {
        assert_eq!(container["command"], json!(["/app", "relay", "receipts"]));
        assert_eq!(container["args"], json!([subcommand]));
    }
    assert!(service(&[]).manifest.the("Deployment", "shop").pod()["containers"][0]["command"].is_null());
}

#[test]
fn disabled_migrations_are_not_there() {
    let rendering = service(&["migrations.mode=disabled"]);
    assert!(rendering.manifest.the("Deployment", "shop").pod()["initContainers"].is_null());
    assert!(rendering.manifest.of("Job").is_empty());
}

/// Before the first install nothing of the release exists, and after it pods may wait for the hook.
#[test]
fn a_hook_comes_before_and_uses_nothing_of_the_release() {
    let rendering = service(&["migrations.mode=hook", "database.tls.caSecret=ca"]);
    let job = job(&rendering);
    assert_eq!(job.at("/metadata/annotations/helm.sh~1hook"), "pre-install,pre-upgrade");
    assert!(job.pod()["serviceAccountName"].is_null());
    assert!(rendering.manifest.the("Deployment", "shop").pod()["initContainers"].is_null());
    let made: Vec<&str> = rendering.manifest.objects().filter(|object| !object.is_hook()).map(Object::name).collect();
    for name in referenced(job.pod()) {
        assert!(!made.contains(&name.as_str()), "the hook uses {name}, which comes after it");
    }
    assert_eq!(referenced(job.pod()), ["orders-database", "ca"]);
}

/// The ConfigMaps and Secrets that a pod uses.
fn referenced(pod: &Value) -> Vec<String> {
    match pod {
        Value::Object(members) => {
            let direct = members.iter().filter_map(|(key, value)| match key.as_str() {
                "secretName" => value.as_str(),
                "secretKeyRef" | "configMapKeyRef" | "configMap" | "secretRef" | "configMapRef" => {
                    value["name"].as_str()
                }
                _ => None,
            });
            let direct: Vec<String> = direct.map(str::to_owned).collect();
            direct.into_iter().chain(members.values().flat_map(referenced)).collect()
        }
        Value::Array(items) => items.iter().flat_map(referenced).collect(),
        _ => Vec::new(),
    }
}

/// The hook would wait for a database that comes after it.
#[test]
fn a_hook_and_a_database_of_the_same_release_are_refused() {
    let trial = Values::new().file("helm/examples/values-shop-trial.yaml").set("orders.migrations.mode=hook");
    let said = helm().template("shop", &trial).map(drop).unwrap_err();
    assert!(said.contains("would wait for ever: use initContainer"), "{said}");
}

/// A pod of a Job cannot be changed, a Job that vanishes looks like drift, an endless one blocks Helm.
#[test]
fn jobs_can_be_upgraded_and_end() {
    for (title, rendering) in rendered() {
        for job in rendering.manifest.of("Job") {
            // Helm waits for hooks, five minutes unless it is told otherwise.
            let limit = if job.is_hook() { 300 } else { 86_400 };
            assert!(job.at("/spec/activeDeadlineSeconds").as_u64().is_some_and(|seconds| seconds < limit), "{title}");
            // The log of an attempt goes with its pod, and that would go at the end of a Job that restarts it.
            assert_eq!(job.at("/spec/template/spec/restartPolicy"), "Never", "{title}");
            // Hooks are no part of what a GitOps tool compares, and `helm uninstall` leaves them.
            let provisions = job.is_hook() && job.at("/metadata/labels/app.kubernetes.io~1component") == "provisioning";
            assert_eq!(job.at("/spec").get("ttlSecondsAfterFinished").is_some(), provisions, "{title}");
            assert!(job.at("/spec/backoffLimit").is_u64(), "{title}");
            if job.is_hook() {
                // Kept after a failure, with its log.
                assert_eq!(
                    job.at("/metadata/annotations/helm.sh~1hook-delete-policy"),
                    if provisions { "before-hook-creation,hook-succeeded" } else { "before-hook-creation" },
                    "{title}"
                );
                assert!(
                    !job.at("/metadata/annotations/helm.sh~1hook").as_str().unwrap().contains("post-install"),
                    "{title}"
                );
            }
        }
    }
    let name = |tag: &str| {
        let values = Values::new().set("nats.url=nats://nats:4222").set(&format!("image.tag={tag}"));
        job(&helm().template("mesh", &values).unwrap()).name().to_owned()
    };
    assert_ne!(name("one"), name("two"), "a static name with another pod cannot be upgraded");
    let annotated =
        service(&["migrations.mode=hook", "migrations.hookAnnotations.argocd\\.argoproj\\.io/hook=PreSync"]);
    assert_eq!(job(&annotated).at("/metadata/annotations/argocd.argoproj.io~1hook"), "PreSync");
}

/// A large table takes longer than Helm waits by itself, and whoever tells Helm to wait tells the Job.
#[test]
fn a_long_migration_can_be_given_the_time() {
    let rendering = service(&["migrations.mode=hook", "migrations.hookDeadlineSeconds=7200"]);
    assert_eq!(job(&rendering).at("/spec/activeDeadlineSeconds"), 7200);
}

/// A program that does not find its files at a migration finds them nowhere: the pod never gets further.
#[test]
fn what_is_mounted_beside_ours_is_in_every_container() {
    let extra = [
        "extraVolumes[0].name=rates",
        "extraVolumes[0].configMap.name=rates",
        "extraVolumeMounts[0].name=rates",
        "extraVolumeMounts[0].mountPath=/rates",
        "relay.mode=deployment",
    ];
    let has = |list: &Value, key: &str, value: &str| {
        list.as_array().is_some_and(|items| items.iter().any(|item| item[key] == value))
    };
    for mode in ["migrations.mode=initContainer", "migrations.mode=hook"] {
        let rendering = service(&[&extra[..], &[mode]].concat());
        for workload in rendering.manifest.workloads() {
            assert!(has(&workload.pod()["volumes"], "name", "rates"), "{mode}: {workload:?}");
            for container in workload.containers() {
                assert!(has(&container["volumeMounts"], "mountPath", "/rates"), "{mode}: {workload:?}: {container}");
            }
        }
    }
}

/// The role that owns the tables is not that of requests.
#[test]
fn only_migrate_connects_as_the_owner() {
    let rendering = service(&["database.migration.existingSecret=owner", "database.migration.urlKey=url"]);
    let deployment = rendering.manifest.the("Deployment", "shop");
    let expected = json!({ "name": "owner", "key": "url" });
    let variable = |container| Object::variable(deployment.container(container), "MESH_MIGRATION_DATABASE_URL");
    assert_eq!(variable("migrate")["valueFrom"]["secretKeyRef"], expected);
    assert!(variable("serve").is_null());
}

/// Behind a pooler, the relay goes by it.
#[test]
fn the_relay_may_have_an_address_of_its_own() {
    let own = ["database.relay.existingSecret=direct", "database.relay.urlKey=url"];
    let apart = service(&[&own[..], &["relay.mode=deployment"]].concat());
    let inside = service(&own);
    let expected = json!({ "name": "direct", "key": "url" });
    for (rendering, deployment, container) in [(&apart, "shop-relay", "relay"), (&inside, "shop", "serve")] {
        let deployment = rendering.manifest.the("Deployment", deployment);
        let variable = |container| Object::variable(deployment.container(container), "MESH_RELAY_DATABASE_URL");
        assert_eq!(variable(container)["valueFrom"]["secretKeyRef"], expected, "{container}");
        assert!(variable("migrate").is_null());
    }
}

/// `notifications` refuses to start with variables of a database that it does not have.
#[test]
fn a_service_without_a_database_is_told_nothing_of_one() {
    let rendering = service(&["database.enabled=false", "config.reconcileSeconds=60"]);
    assert!(rendering.manifest.of("Job").is_empty());
    let deployment = rendering.manifest.the("Deployment", "shop");
    assert!(deployment.pod()["initContainers"].is_null());
    for variable in deployment.container("serve")["env"].as_array().unwrap() {
        let name = variable["name"].as_str().unwrap();
        let told = ["MESH_NATS_URL", "MESH_NATS_CREDS", "MESH_LISTEN", "MESH_DRAIN_SECONDS", "MESH_LOG_FORMAT"];
        assert!(told.contains(&name), "{name}");
    }
    let said = refusal(&["database.enabled=false", "relay.mode=deployment"]);
    assert!(said.contains("a service without one publishes nothing"), "{said}");
}
