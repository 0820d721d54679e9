//! Tests how migrations run, in init containers or hooks, and the pitfalls of hooks.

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
        assert_eq!(container["command"], json!(["/app", "sidecar", "receipts"]));
        assert_eq!(container["args"], json!([subcommand]));
    }
    assert!(service(&[]).manifest.the("Deployment", "shop").pod()["containers"][0]["command"].is_null());
}

#[test]
fn disabled_migrations_render_no_container_or_job() {
    let rendering = service(&["migrations.mode=disabled"]);
    assert!(rendering.manifest.the("Deployment", "shop").pod()["initContainers"].is_null());
    assert!(rendering.manifest.of("Job").is_empty());
}

/// A pre-install hook runs before the release's objects exist, and a post-install hook may run while pods wait for it.
#[test]
fn the_hook_runs_first_and_uses_no_object_of_the_release() {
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

/// The hook would wait for a database that is created only after the hook.
#[test]
fn a_hook_and_a_database_of_the_same_release_are_refused() {
    let trial = Values::new().file("helm/examples/values-shop-trial.yaml").set("orders.migrations.mode=hook");
    let error = helm().template("shop", &trial).map(drop).unwrap_err();
    assert!(error.contains("would wait for ever: use initContainer"), "{error}");
}

/// A Job's pod template is immutable, a deleted Job looks like drift, and a Job without a deadline blocks Helm.
#[test]
fn jobs_are_upgradable_and_have_a_deadline() {
    for (title, rendering) in rendered() {
        for job in rendering.manifest.of("Job") {
            let component = job.at("/metadata/labels/app.kubernetes.io~1component");
            // Helm waits five minutes for hooks by default. A pod that cannot start has to outlast that, to show why.
            let limit = if job.is_hook() && component != "start" { 299 } else { 86_400 };
            assert!(job.at("/spec/activeDeadlineSeconds").as_u64().is_some_and(|seconds| seconds <= limit), "{title}");
            // With `OnFailure`, a failed Job would delete its pod, and the log with it.
            assert_eq!(job.at("/spec/template/spec/restartPolicy"), "Never", "{title}");
            // `helm uninstall` leaves hooks behind, and after a refused upgrade also the Job of the running revision.
            let provisions = component == "provisioning" || component == "start";
            assert_eq!(job.at("/spec").get("ttlSecondsAfterFinished").is_some(), provisions, "{title}");
            assert!(job.at("/spec/backoffLimit").is_u64(), "{title}");
            if job.is_hook() {
                // A failed hook is kept, with its log.
                assert_eq!(
                    job.at("/metadata/annotations/helm.sh~1hook-delete-policy"),
                    if provisions { "before-hook-creation,hook-succeeded" } else { "before-hook-creation" },
                    "{title}"
                );
                assert!(
                    !job.at("/metadata/annotations/helm.sh~1hook").as_str().unwrap().contains("post-install"),
                    "{title}"
                );
            } else {
                assert_eq!(
                    job.at("/metadata/annotations/helm.toolkit.fluxcd.io~1driftDetection"),
                    "disabled",
                    "{title}"
                );
            }
        }
    }
    let name = |tag: &str| {
        let values = Values::of_a_mesh().set(&format!("image.tag={tag}"));
        job(&helm().template("mesh", &values).unwrap()).name().to_owned()
    };
    assert_ne!(name("one"), name("two"), "a static name with another pod cannot be upgraded");
    let annotated =
        service(&["migrations.mode=hook", "migrations.hookAnnotations.argocd\\.argoproj\\.io/hook=PreSync"]);
    assert_eq!(job(&annotated).at("/metadata/annotations/argocd.argoproj.io~1hook"), "PreSync");
}

/// Migrating a large table can exceed Helm's default timeout, so the Job's deadline must be adjustable along with `--timeout`.
#[test]
fn the_migration_deadline_is_configurable() {
    let rendering = service(&["migrations.mode=hook", "migrations.hookDeadlineSeconds=7200"]);
    assert_eq!(job(&rendering).at("/spec/activeDeadlineSeconds"), 7200);
}

/// If the program cannot find its files during the migration, the pod never starts.
#[test]
fn extra_volumes_are_mounted_in_every_container() {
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

/// The role that owns the tables is not the role that serves requests.
#[test]
fn only_migrate_connects_as_the_owner() {
    let rendering = service(&["database.migration.existingSecret=owner", "database.migration.urlKey=url"]);
    let deployment = rendering.manifest.the("Deployment", "shop");
    let expected = json!({ "name": "owner", "key": "url" });
    let variable = |container| Object::variable(deployment.container(container), "MESH_MIGRATION_DATABASE_URL");
    assert_eq!(variable("migrate")["valueFrom"]["secretKeyRef"], expected);
    assert!(variable("serve").is_null());
}

/// If the service uses a pooler, the relay can bypass it.
#[test]
fn the_relay_can_have_its_own_database_url() {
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
fn a_service_without_a_database_gets_no_database_variables() {
    let rendering = service(&["database.enabled=false", "config.reconcileSeconds=60"]);
    assert!(rendering.manifest.of("Job").is_empty());
    let deployment = rendering.manifest.the("Deployment", "shop");
    assert!(deployment.pod()["initContainers"].is_null());
    for variable in deployment.container("serve")["env"].as_array().unwrap() {
        let name = variable["name"].as_str().unwrap();
        let allowed = ["MESH_NATS_URL", "MESH_NATS_CREDS", "MESH_LISTEN", "MESH_DRAIN_SECONDS", "MESH_LOG_FORMAT"];
        assert!(allowed.contains(&name), "{name}");
    }
    let error = refusal(&["database.enabled=false", "relay.mode=deployment"]);
    assert!(error.contains("a service without one publishes nothing"), "{error}");
}
