//! Tests rollouts, scaling and draining.

use charts::Values;

use super::{helm, refusal, rendered, service};

/// If the chart also set `replicas`, each upgrade would reset the autoscaler's count.
#[test]
fn an_autoscaler_owns_the_number_of_pods() {
    assert_eq!(service(&[]).manifest.the("Deployment", "shop").at("/spec/replicas"), 2);
    let keda = ["autoscaling.mode=keda", "autoscaling.keda.monitoringEndpoint=nats-headless.nats:8222"];
    for set in [&["autoscaling.mode=hpa"] as &[_], &keda] {
        let rendering = service(set);
        assert!(rendering.manifest.the("Deployment", "shop").at("/spec").get("replicas").is_none(), "{set:?}");
        let both = refusal(&[set, &["replicaCount=3"]].concat());
        assert!(both.contains("replicaCount and autoscaling.mode="), "{both}");
    }
}

#[test]
fn the_hpa_scales_on_cpu() {
    let rendering = service(&["autoscaling.mode=hpa"]);
    let scaler = rendering.manifest.the("HorizontalPodAutoscaler", "shop");
    assert_eq!(scaler.at("/spec/scaleTargetRef/name"), "shop");
    assert_eq!(scaler.at("/spec/minReplicas"), 2);
    assert_eq!(scaler.at("/spec/maxReplicas"), 8);
    assert_eq!(scaler.at("/spec/metrics/0/resource/name"), "cpu");
    assert_eq!(scaler.at("/spec/behavior/scaleDown/stabilizationWindowSeconds"), 300);
}

/// A scaler error must not scale to the maximum, and KEDA needs numbers in `metadata` as strings.
#[test]
fn keda_scales_on_consumer_lag_and_has_a_fallback() {
    let rendering = helm().template("service", &Values::new().file("helm/examples/values-service-keda.yaml")).unwrap();
    let scaled = rendering.manifest.of("ScaledObject")[0];
    assert_eq!(scaled.at("/spec/fallback/replicas"), 3);
    assert_eq!(scaled.at("/spec/fallback/failureThreshold"), 4);
    assert_eq!(scaled.at("/spec/minReplicaCount"), 2);
    let trigger = scaled.at("/spec/triggers/0");
    assert_eq!(trigger["type"], "nats-jetstream");
    let expected = serde_json::json!({
        "natsServerMonitoringEndpoint": "nats-headless.nats.svc:8222",
        "useHttps": "false",
        "account": "$G",
        "stream": "EVT",
        "consumer": "orders",
        "lagThreshold": "100",
    });
    assert_eq!(trigger["metadata"], expected);
    // The account in the Secret takes precedence.
    let source =
        rendering.manifest.the("TriggerAuthentication", trigger["authenticationRef"]["name"].as_str().unwrap());
    let account = serde_json::json!([{ "parameter": "account", "name": "orders-nats", "key": "account" }]);
    assert_eq!(*source.at("/spec/secretTargetRef"), account);
}

/// A disruption budget for a single pod blocks the drain of its node.
#[test]
fn a_disruption_budget_needs_at_least_two_pods() {
    let two = service(&["relay.mode=deployment"]);
    for name in ["shop", "shop-relay"] {
        let budget = two.manifest.the("PodDisruptionBudget", name);
        assert_eq!(budget.at("/spec/maxUnavailable"), 1);
        assert!(budget.at("/spec").get("minAvailable").is_none());
        assert_eq!(budget.at("/spec/unhealthyPodEvictionPolicy"), "AlwaysAllow");
        let selected = two.manifest.the("Deployment", name).at("/spec/selector");
        assert_eq!(budget.at("/spec/selector"), selected);
    }
    let alone = ["replicaCount=1", "relay.mode=deployment", "relay.replicaCount=1"];
    assert!(service(&alone).manifest.of("PodDisruptionBudget").is_empty());
    assert!(service(&["replicaCount=0"]).manifest.of("PodDisruptionBudget").is_empty());
    assert!(
        service(&["autoscaling.mode=hpa", "autoscaling.minReplicas=1"]).manifest.of("PodDisruptionBudget").is_empty()
    );
}

/// Killing a process while it drains repeats work or delays it.
#[test]
fn the_grace_period_is_longer_than_the_drain() {
    let grace =
        |set: &[&str]| service(set).manifest.the("Deployment", "shop").pod()["terminationGracePeriodSeconds"].clone();
    // The drain, the pause before it, and ten seconds for the rest.
    assert_eq!(grace(&[]), 20 + 5 + 10);
    assert_eq!(grace(&["config.drainSeconds=100", "preStopSleepSeconds=0"]), 110);
    assert_eq!(grace(&["terminationGracePeriodSeconds=60"]), 60);
    let short = refusal(&["terminationGracePeriodSeconds=34"]);
    assert!(short.contains("terminationGracePeriodSeconds is 34") && short.contains("= 35"), "{short}");
}

/// The image has no `sleep` program, and Kubernetes has a built-in sleep action from 1.30 on.
#[test]
fn requests_are_still_served_while_the_pod_leaves_the_service() {
    let pause = |version: &str| {
        let rendering = helm().template("service", &Values::of_a_service().kubernetes(version)).unwrap();
        rendering.manifest.the("Deployment", "shop").container("serve")["lifecycle"].clone()
    };
    assert_eq!(pause("1.30.0")["preStop"]["sleep"]["seconds"], 5);
    assert!(pause("1.29.0").is_null());
}

#[test]
fn a_rollout_stops_no_pod_before_its_replacement_is_ready() {
    for (title, rendering) in rendered() {
        for deployment in rendering.manifest.of("Deployment") {
            assert_eq!(deployment.at("/spec/strategy/rollingUpdate/maxUnavailable"), 0, "{title}");
            assert_eq!(deployment.at("/spec/strategy/rollingUpdate/maxSurge"), 1, "{title}");
            assert!(deployment.at("/spec/minReadySeconds").as_u64() > Some(0), "{title}");
        }
    }
}

/// Without `pod-template-hash`, pods of the previous rollout are counted and the new ones end up on one node.
#[test]
fn pods_are_spread_over_nodes_and_zones_by_rollout() {
    for (title, rendering) in rendered() {
        for deployment in rendering.manifest.of("Deployment") {
            let constraints = deployment.pod()["topologySpreadConstraints"].as_array().unwrap();
            let keys: Vec<_> = constraints.iter().map(|constraint| constraint["topologyKey"].clone()).collect();
            assert_eq!(keys, ["kubernetes.io/hostname", "topology.kubernetes.io/zone"], "{title}");
            for constraint in constraints {
                assert_eq!(constraint["whenUnsatisfiable"], "ScheduleAnyway", "{title}");
                assert_eq!(constraint["matchLabelKeys"], serde_json::json!(["pod-template-hash"]), "{title}");
                assert_eq!(constraint["labelSelector"], *deployment.at("/spec/selector"), "{title}");
            }
        }
    }
}

/// The scheduler ignores all soft constraints on a node that lacks the label of one.
#[test]
fn pods_prefer_different_nodes_without_zone_labels() {
    let rendering = service(&["relay.mode=deployment"]);
    for deployment in rendering.manifest.of("Deployment") {
        let apart = &deployment.pod()["affinity"]["podAntiAffinity"];
        let term = &apart["preferredDuringSchedulingIgnoredDuringExecution"][0]["podAffinityTerm"];
        assert_eq!(term["topologyKey"], "kubernetes.io/hostname");
        assert_eq!(term["labelSelector"], *deployment.at("/spec/selector"));
    }
}

/// With a separate relay Deployment, the service's own relay would be redundant, so it is off.
#[test]
fn the_relay_runs_either_in_the_service_or_separately() {
    let value = |rendering: &charts::Rendering| {
        let deployment = rendering.manifest.the("Deployment", "shop");
        charts::Object::variable(deployment.container("serve"), "MESH_RELAY")["value"].clone()
    };
    let inside = service(&[]);
    assert_eq!(value(&inside), "inside");
    assert_eq!(inside.manifest.of("Deployment").len(), 1);
    let outside = service(&["relay.mode=deployment"]);
    assert_eq!(value(&outside), "off");
    let relay = outside.manifest.the("Deployment", "shop-relay");
    assert_eq!(relay.container("relay")["args"], serde_json::json!(["relay"]));
    assert_eq!(relay.at("/spec/replicas"), 2);
    // The Service selects only the serving pods.
    let selects = outside.manifest.the("Service", "shop").at("/spec/selector/app.kubernetes.io~1component");
    assert_eq!(selects, "serve");
}
