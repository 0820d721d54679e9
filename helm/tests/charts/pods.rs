//! What holds for every pod, whoever starts it: workloads, migrations, hooks, tests, servers for a trial.

use std::net::SocketAddr;

use charts::Object;
use serde_json::Value;

use super::{mesh, rendered, service};

/// Namespaces that enforce the standard `restricted` refuse one forgotten container.
#[test]
fn every_container_passes_the_restricted_standard() {
    for (title, rendering) in rendered() {
        for workload in rendering.manifest.workloads() {
            let of_pod = &workload.pod()["securityContext"];
            assert_eq!(of_pod["runAsNonRoot"], true, "{title}: {workload:?}");
            assert_eq!(of_pod["seccompProfile"]["type"], "RuntimeDefault", "{title}: {workload:?}");
            assert!(of_pod["runAsUser"].as_u64().is_some_and(|user| user > 0), "{title}: {workload:?}");
            assert!(!workload.containers().is_empty());
            for container in workload.containers() {
                let security = &container["securityContext"];
                assert_eq!(security["allowPrivilegeEscalation"], false, "{title}: {workload:?}");
                assert_eq!(security["readOnlyRootFilesystem"], true, "{title}: {workload:?}");
                assert_eq!(security["capabilities"]["drop"], serde_json::json!(["ALL"]), "{title}: {workload:?}");
            }
        }
    }
}

/// Kubernetes makes variables of the Services of a namespace, which look like somebody's configuration.
#[test]
fn no_pod_gets_the_variables_of_services_or_a_token() {
    for (title, rendering) in rendered() {
        for workload in rendering.manifest.workloads() {
            assert_eq!(workload.pod()["enableServiceLinks"], false, "{title}: {workload:?}");
            assert_eq!(workload.pod()["automountServiceAccountToken"], false, "{title}: {workload:?}");
        }
    }
}

/// The image has no shell and nothing but the program, so whatever is executed cannot be. The hook of NATS runs that program.
#[test]
fn nothing_is_executed_in_a_container_and_no_command_replaces_the_program() {
    for (title, rendering) in rendered() {
        for workload in rendering.manifest.workloads() {
            for container in workload.containers() {
                assert!(container["command"].is_null(), "{title}: {workload:?}");
                let is_nats = container["lifecycle"]["preStop"]["exec"]["command"][0] == "nats-server";
                let executed = container.to_string().matches("\"exec\"").count();
                assert_eq!(executed, usize::from(is_nats && container["name"] == "nats"), "{title}: {workload:?}");
            }
        }
    }
}

#[test]
fn every_container_asks_for_what_it_needs_and_bounds_its_memory() {
    for (title, rendering) in rendered() {
        for workload in rendering.manifest.workloads() {
            for container in workload.containers() {
                let resources = &container["resources"];
                assert!(resources["requests"]["cpu"].is_string(), "{title}: {workload:?}");
                assert!(resources["requests"]["memory"].is_string(), "{title}: {workload:?}");
                assert!(resources["limits"]["memory"].is_string(), "{title}: {workload:?}");
                // A limit of processor time stops a process in the middle of its work.
                assert!(resources["limits"]["cpu"].is_null(), "{title}: {workload:?}");
            }
        }
    }
}

/// OpenShift assigns the user, and refuses a pod that names one.
#[test]
fn a_key_of_the_security_context_can_be_left_out() {
    let rendering = service(&["podSecurityContext.runAsUser=null", "podSecurityContext.fsGroup=null"]);
    let security = &rendering.manifest.the("Deployment", "shop").pod()["securityContext"];
    assert!(security.get("runAsUser").is_none() && security.get("fsGroup").is_none());
    assert_eq!(security["runAsNonRoot"], true);
}

/// A test in an image of others cannot be mirrored.
#[test]
fn the_test_runs_the_image_of_the_service() {
    for (title, rendering) in rendered() {
        let tests = rendering.manifest.of("Pod");
        assert!(!tests.is_empty(), "{title}");
        for test in tests {
            assert_eq!(test.at("/metadata/annotations/helm.sh~1hook"), "test", "{title}");
            let delete = test.at("/metadata/annotations/helm.sh~1hook-delete-policy");
            // `helm uninstall` would leave a failed one behind.
            assert_eq!(delete, "before-hook-creation,hook-succeeded,hook-failed", "{title}");
            assert_eq!(test.at("/metadata/annotations/helm.sh~1hook-output-log-policy"), "hook-failed", "{title}");
            let name = test.at("/metadata/labels/app.kubernetes.io~1name");
            let of_the_chart = rendering.manifest.workloads().filter(|workload| {
                *workload != test && workload.at("/metadata/labels/app.kubernetes.io~1name") == name
            });
            let images: Vec<_> = of_the_chart.map(|workload| &workload.pod()["containers"][0]["image"]).collect();
            // Where NACK looks after streams, nothing else of the chart runs.
            let alone = title == "mesh, nack" && images.is_empty();
            assert!(
                alone || images.contains(&&test.containers()[0]["image"]),
                "{title}: {test:?} runs an image of its own"
            );
            assert!(test.at("/spec/activeDeadlineSeconds").as_u64().is_some_and(|seconds| seconds < 300), "{title}");
        }
    }
    assert!(service(&["tests.enabled=false"]).manifest.of("Pod").is_empty());
}

/// Wrong credentials, a consumer that is missing or tables that are behind would pass a test that is told less than the
/// service.
#[test]
fn the_test_asks_as_the_service_and_changes_nothing() {
    let own = ["migrations.mode=disabled", "database.migration.existingSecret=owner", "relay.mode=deployment"];
    for (set, told) in [(&own[..], "MESH_DATABASE_URL"), (&["database.enabled=false"][..], "MESH_NATS_CREDS")] {
        let rendering = service(set);
        let test = rendering.manifest.the("Pod", "shop-test").container("check");
        assert_eq!(test["args"], serde_json::json!(["check"]));
        let serve = rendering.manifest.the("Deployment", "shop").container("serve");
        assert!(!Object::variable(test, told).is_null());
        for variable in serve["env"].as_array().unwrap().iter().filter(|variable| variable["name"] != "MESH_RELAY") {
            assert!(test["env"].as_array().unwrap().contains(variable), "{variable}");
        }
        assert_eq!(test["volumeMounts"], serve["volumeMounts"]);
        assert!(Object::variable(test, "MESH_MIGRATION_DATABASE_URL").is_null());
    }
}

/// A liveness that depends on NATS or the database restarts every pod in an outage of either.
#[test]
fn liveness_asks_the_process_and_readiness_what_it_depends_on() {
    let rendering = service(&["relay.mode=deployment"]);
    for (name, container) in [("shop", "serve"), ("shop-relay", "relay")] {
        let container = rendering.manifest.the("Deployment", name).container(container);
        assert_eq!(container["livenessProbe"]["httpGet"]["path"], "/livez");
        assert_eq!(container["startupProbe"]["httpGet"]["path"], "/livez");
        assert_eq!(container["readinessProbe"]["httpGet"]["path"], "/readyz");
    }
    let paths = charts::read("crates/mesh/src/http/admin.rs").unwrap();
    for path in ["/livez", "/readyz", "/metrics"] {
        assert!(paths.contains(&format!("\"{path}\"")), "no service answers {path}");
    }
}

/// A cluster may have IPv6 alone. Probes and policies go by the port, whatever the address.
#[test]
fn a_service_listens_where_it_is_told_and_nothing_else_changes() {
    let listening = |address: &str| {
        let address = format!("config.address={address}");
        service(&[&address, "relay.mode=deployment", "networkPolicy.enabled=true"])
    };
    let usual = listening("0.0.0.0");
    for (address, told) in [("::", "[::]:8080"), ("fd00::7", "[fd00::7]:8080"), ("10.1.2.3", "10.1.2.3:8080")] {
        let rendering = listening(address);
        for (name, container) in [("shop", "serve"), ("shop-relay", "relay")] {
            let container = rendering.manifest.the("Deployment", name).container(container);
            assert_eq!(Object::variable(container, "MESH_LISTEN")["value"], told, "{name}");
        }
        assert!(told.parse::<SocketAddr>().is_ok_and(|listen| listen.ip().to_string() == address));
        assert_eq!(rendering.text.replace(told, "0.0.0.0:8080"), usual.text, "{address}");
    }
}

/// What is charged to a team, admitted or let through by a label must not miss the pods that run once.
#[test]
fn a_label_of_the_team_is_on_every_pod() {
    let team = "podLabels.team=checkout";
    let cases = [
        (
            service(&[team, "relay.mode=deployment", "migrations.mode=hook"]),
            &["Deployment", "Deployment", "Job", "Pod"][..],
        ),
        (mesh(&[team, "global.devStack.enabled=true"]), &["Job", "Job", "Pod", "StatefulSet", "StatefulSet"]),
    ];
    for (rendering, expected) in cases {
        let mut kinds: Vec<&str> = rendering.manifest.workloads().map(Object::kind).collect();
        kinds.sort_unstable();
        assert_eq!(kinds, expected);
        for workload in rendering.manifest.workloads() {
            assert_eq!(labels(workload)["team"], "checkout", "{workload:?}");
        }
    }
}

/// Of the pod of a workload.
fn labels(workload: &Object) -> &Value {
    workload.at(if workload.kind() == "Pod" { "/metadata/labels" } else { "/spec/template/metadata/labels" })
}

/// Strict readers of YAML, ours among them, refuse a key that stands there twice; lenient ones would take the team's for a selector.
#[test]
fn a_label_of_the_team_replaces_ours_but_none_that_selects() {
    let set = [
        r"podLabels.app\.kubernetes\.io/part-of=checkout",
        r"podLabels.app\.kubernetes\.io/component=mine",
        "metrics.prometheusRule.enabled=true",
        r"metrics.prometheusRule.labels.app\.kubernetes\.io/part-of=checkout",
        "metrics.prometheusRule.additionalLabels.severity=page",
    ];
    let of_service = [
        "relay.mode=deployment",
        "migrations.mode=hook",
        r"migrations.hookAnnotations.helm\.sh/hook-delete-policy=hook-succeeded",
        "metrics.serviceMonitor.enabled=true",
        r"metrics.serviceMonitor.labels.app\.kubernetes\.io/part-of=checkout",
    ];
    let of_mesh = [
        "global.devStack.enabled=true",
        "dashboards.enabled=true",
        r"dashboards.labels.app\.kubernetes\.io/part-of=checkout",
    ];
    for rendering in [service(&[&set[..], &of_service].concat()), mesh(&[&set[..], &of_mesh].concat())] {
        for workload in rendering.manifest.workloads() {
            let labels = labels(workload);
            assert_eq!(labels["app.kubernetes.io/part-of"], "checkout", "{workload:?}");
            assert_ne!(labels["app.kubernetes.io/component"], "mine", "{workload:?}");
        }
        for kind in ["ServiceMonitor", "PrometheusRule"] {
            for object in rendering.manifest.of(kind) {
                assert_eq!(object.at("/metadata/labels/app.kubernetes.io~1part-of"), "checkout", "{object:?}");
            }
        }
        let rules = rendering.manifest.of("PrometheusRule")[0].at("/spec/groups/0/rules");
        assert!(rules.as_array().unwrap().iter().all(|rule| rule["labels"]["severity"] == "page"), "{rules}");
    }
}
