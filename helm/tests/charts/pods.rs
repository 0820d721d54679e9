//! Tests the rules for every pod: workloads, migrations, hooks, tests and trial servers.

use std::net::SocketAddr;

use charts::Object;
use serde_json::Value;

use super::{mesh, rendered, service};

/// A namespace that enforces the standard `restricted` refuses a pod if a single container violates it.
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

/// Kubernetes injects a variable for each Service in the namespace, which a program could mistake for configuration.
#[test]
fn no_pod_gets_service_links_or_a_service_account_token() {
    for (title, rendering) in rendered() {
        for workload in rendering.manifest.workloads() {
            assert_eq!(workload.pod()["enableServiceLinks"], false, "{title}: {workload:?}");
            assert_eq!(workload.pod()["automountServiceAccountToken"], false, "{title}: {workload:?}");
        }
    }
}

/// The image contains only the program, so `exec` probes and hooks cannot work. The exception is the NATS hook, which runs
/// `nats-server`.
#[test]
fn no_container_uses_exec_or_overrides_the_entrypoint() {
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
fn every_container_has_requests_and_a_memory_limit() {
    for (title, rendering) in rendered() {
        for workload in rendering.manifest.workloads() {
            for container in workload.containers() {
                let resources = &container["resources"];
                assert!(resources["requests"]["cpu"].is_string(), "{title}: {workload:?}");
                assert!(resources["requests"]["memory"].is_string(), "{title}: {workload:?}");
                assert!(resources["limits"]["memory"].is_string(), "{title}: {workload:?}");
                // A CPU limit throttles a process in the middle of its work.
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

/// A third-party test image would be missing from a registry mirror.
#[test]
fn the_test_runs_the_image_of_the_service() {
    for (title, rendering) in rendered() {
        let tests = rendering.manifest.of("Pod");
        assert!(!tests.is_empty(), "{title}");
        for test in tests {
            assert_eq!(test.at("/metadata/annotations/helm.sh~1hook"), "test", "{title}");
            let delete = test.at("/metadata/annotations/helm.sh~1hook-delete-policy");
            // `helm uninstall` would leave a failed test pod behind.
            assert_eq!(delete, "before-hook-creation,hook-succeeded,hook-failed", "{title}");
            assert_eq!(test.at("/metadata/annotations/helm.sh~1hook-output-log-policy"), "hook-failed", "{title}");
            let name = test.at("/metadata/labels/app.kubernetes.io~1name");
            let of_the_chart = rendering.manifest.workloads().filter(|workload| {
                *workload != test && workload.at("/metadata/labels/app.kubernetes.io~1name") == name
            });
            let images: Vec<_> = of_the_chart.map(|workload| &workload.pod()["containers"][0]["image"]).collect();
            // When NACK manages the streams, the chart has no other workload.
            let alone = title == "shop, nack" && images.is_empty();
            assert!(
                alone || images.contains(&&test.containers()[0]["image"]),
                "{title}: {test:?} runs an image of its own"
            );
            assert!(test.at("/spec/activeDeadlineSeconds").as_u64().is_some_and(|seconds| seconds < 300), "{title}");
        }
    }
    assert!(service(&["tests.enabled=false"]).manifest.of("Pod").is_empty());
}

/// With less configuration than the service, the test would miss wrong credentials, a missing consumer or outdated tables.
#[test]
fn the_test_pod_runs_check_with_the_services_configuration() {
    let own = ["migrations.mode=disabled", "database.migration.existingSecret=owner", "relay.mode=deployment"];
    for (set, expected) in [(&own[..], "MESH_DATABASE_URL"), (&["database.enabled=false"][..], "MESH_NATS_CREDS")] {
        let rendering = service(set);
        let test = rendering.manifest.the("Pod", "shop-test").container("check");
        assert_eq!(test["args"], serde_json::json!(["check"]));
        let serve = rendering.manifest.the("Deployment", "shop").container("serve");
        assert!(!Object::variable(test, expected).is_null());
        for variable in serve["env"].as_array().unwrap().iter().filter(|variable| variable["name"] != "MESH_RELAY") {
            assert!(test["env"].as_array().unwrap().contains(variable), "{variable}");
        }
        assert_eq!(test["volumeMounts"], serve["volumeMounts"]);
        assert!(Object::variable(test, "MESH_MIGRATION_DATABASE_URL").is_null());
    }
}

/// A liveness probe that depends on NATS or the database restarts every pod in an outage of either.
#[test]
fn liveness_probes_the_process_and_readiness_its_dependencies() {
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

/// A cluster may be IPv6-only. Probes and policies depend on the port, not on the address.
#[test]
fn the_listen_address_changes_only_mesh_listen() {
    let listening = |address: &str| {
        let address = format!("config.address={address}");
        service(&[&address, "relay.mode=deployment", "networkPolicy.enabled=true"])
    };
    let usual = listening("0.0.0.0");
    for (address, expected) in [("::", "[::]:8080"), ("fd00::7", "[fd00::7]:8080"), ("10.1.2.3", "10.1.2.3:8080")] {
        let rendering = listening(address);
        for (name, container) in [("shop", "serve"), ("shop-relay", "relay")] {
            let container = rendering.manifest.the("Deployment", name).container(container);
            assert_eq!(Object::variable(container, "MESH_LISTEN")["value"], expected, "{name}");
        }
        assert!(expected.parse::<SocketAddr>().is_ok_and(|listen| listen.ip().to_string() == address));
        assert_eq!(rendering.text.replace(expected, "0.0.0.0:8080"), usual.text, "{address}");
    }
}

/// Labels used for billing, admission or network policies must also be on Jobs and test pods, and so must the annotations
/// that configure a proxy. Those pods can have others, with which an injected agent lets them end.
#[test]
fn pod_labels_and_annotations_are_on_every_pod() {
    let team =
        "podLabels.team=checkout,podAnnotations.proxy=none,podAnnotations.agent=stays,jobPodAnnotations.agent=ends";
    let cases = [
        (
            service(&[team, "relay.mode=deployment", "migrations.mode=hook"]),
            &["Deployment", "Deployment", "Job", "Pod"][..],
        ),
        (
            mesh(&[team, "global.devStack.enabled=true"]),
            &["CronJob", "Job", "Job", "Pod", "StatefulSet", "StatefulSet"],
        ),
    ];
    for (rendering, expected) in cases {
        let mut kinds: Vec<&str> = rendering.manifest.workloads().map(Object::kind).collect();
        kinds.sort_unstable();
        assert_eq!(kinds, expected);
        for workload in rendering.manifest.workloads() {
            assert_eq!(metadata(workload)["labels"]["team"], "checkout", "{workload:?}");
            assert_eq!(metadata(workload)["annotations"]["proxy"], "none", "{workload:?}");
            let is_lasting = matches!(workload.kind(), "Deployment" | "StatefulSet");
            assert_eq!(metadata(workload)["annotations"]["agent"], if is_lasting { "stays" } else { "ends" });
        }
    }
}

/// The metadata of a workload's pod.
fn metadata(workload: &Object) -> &Value {
    workload.at(match workload.kind() {
        "Pod" => "/metadata",
        "CronJob" => "/spec/jobTemplate/spec/template/metadata",
        _ => "/spec/template/metadata",
    })
}

/// Strict YAML parsers, including ours, refuse a duplicate key; lenient ones would let the team's label override a selector
/// label.
#[test]
fn custom_labels_override_defaults_but_not_selector_labels() {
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
            let labels = &metadata(workload)["labels"];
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
