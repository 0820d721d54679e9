//! Tests that unworkable values are refused before anything is installed, with a helpful message.

use charts::Values;

use super::{helm, helms, refusal, service};

fn assert_refused(set: &[&str], words: &[&str]) {
    let error = refusal(set);
    for word in words {
        assert!(error.contains(word), "{set:?} should be refused with {word:?}:\n{error}");
    }
}

/// Without a schema, a misspelt key would be silently ignored.
#[test]
fn unknown_keys_are_refused_by_both_helms() {
    let cases = [
        ("service", Values::of_a_service().set("replicas=3"), "replicas"),
        ("service", Values::of_a_service().set("image.repo=x"), "repo"),
        ("service", Values::of_a_service().set("metrics.serviceMonitor.enable=true"), "enable"),
        ("mesh", Values::of_a_mesh().set("provisioning.replicas=3"), "replicas"),
        ("shop", Values::new().set("global.devStack.enabled=true").set("order.enabled=false"), "order"),
        // The chart `service` is included only under its aliases.
        ("shop", Values::new().set("global.devStack.enabled=true").set("service.replicaCount=1"), "service"),
        ("shop", Values::new().set("global.devStack.enabled=true").set("orders.replicas=1"), "replicas"),
    ];
    for (chart, values, key) in cases {
        for helm in helms() {
            let error = helm.template(chart, &values).map(drop).unwrap_err();
            assert!(error.to_lowercase().contains("additional propert") && error.contains(key), "{chart}: {error}");
        }
    }
}

#[test]
fn a_missing_required_value_is_named() {
    let error = |values: Values| helm().template("service", &values).map(drop).unwrap_err();
    let nothing = error(Values::new().set("nats.url=nats://n:4222").set("database.existingSecret=s"));
    assert!(nothing.contains("image.repository is required"), "{nothing}");
    let no_nats = error(Values::new().set("image.repository=x,image.tag=1").set("database.existingSecret=s"));
    assert!(no_nats.contains("nats.url is required") && no_nats.contains("global.nats.url"), "{no_nats}");
    assert!(!no_nats.contains("devStack"), "this chart brings no servers: {no_nats}");
    let no_database = error(Values::new().set("image.repository=x,image.tag=1").set("nats.url=nats://n:4222"));
    assert!(no_database.contains("database.existingSecret is required"), "{no_database}");
    assert!(no_database.contains("database.enabled=false"), "{no_database}");
}

/// No default suits everybody for these, and a wrong one loses events or deploys an old build.
#[test]
fn a_choice_without_a_safe_default_is_required() {
    let key = format!("authorization.publicKeys.operator={{U{}}}", "A".repeat(55));
    let shop = Values::new().file("helm/examples/values-production.yaml");
    for (chart, values, words) in [
        ("service", Values::of_a_service().set("image.tag="), "image.tag or image.digest is required"),
        ("mesh", Values::of_a_mesh().set("provisioning.streamReplicas=null"), "provisioning.streamReplicas and"),
        ("mesh", Values::of_a_mesh().set("provisioning.maxBytes=null"), "provisioning.maxBytes are required"),
        ("mesh", Values::of_a_mesh().set(&key), "authorization.accounts is required"),
        ("shop", shop.clone().set("payments.extraEnvFrom[0].secretRef.name=other"), "set PAYMENTS_API_TOKEN"),
        ("shop", shop.set("inventory.extraEnvFrom[0].secretRef.name=other"), "set INVENTORY_API_TOKEN"),
    ] {
        let error = helm().template(chart, &values).map(drop).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
    service(&["image.tag=", &format!("image.digest=sha256:{}", "a".repeat(64))]);
}

/// The pods would wait forever for servers that no chart creates.
#[test]
fn dev_stack_is_refused_without_the_mesh_chart() {
    let alone = Values::new().set("image.repository=x,image.tag=1").set("global.devStack.enabled=true");
    let shop = Values::new().file("helm/examples/values-shop-trial.yaml").set("mesh.enabled=false");
    for (chart, values) in [("service", alone), ("shop", shop)] {
        for helm in helms() {
            let error = helm.template(chart, &values).map(drop).unwrap_err();
            assert!(
                error.contains("global.devStack.enabled brings its servers with the chart mesh"),
                "{chart}: {error}"
            );
        }
    }
}

#[test]
fn values_out_of_range_are_refused() {
    assert_refused(&["autoscaling.mode=vpa"], &["/autoscaling/mode"]);
    assert_refused(&["migrations.mode=postInstall"], &["/migrations/mode"]);
    assert_refused(&["image.digest=sha256:abc"], &["/image/digest"]);
    assert_refused(&["config.drainSeconds=0"], &["/config/drainSeconds"]);
    assert_refused(&["config.port=80"], &["/config/port"]);
    assert_refused(&["config.address=localhost"], &["/config/address"]);
    assert_refused(&["config.otlpEndpoint=https://collector:4318"], &["/config/otlpEndpoint"]);
    assert_refused(&["nats.url=nats://user:password@nats:4222"], &["/nats/url"]);
    assert_refused(&["nats.url=http://nats:4222"], &["/nats/url"]);
    assert_refused(&["relay.mode=sidecar"], &["/relay/mode"]);
    assert_refused(&["networkPolicy.dns.ports={0}"], &["/networkPolicy/dns/ports"]);
    assert_refused(&["migrations.hookDeadlineSeconds=0"], &["/migrations/hookDeadlineSeconds"]);
    assert_refused(&["autoscaling.keda.durable=a.b"], &["/autoscaling/keda/durable"]);
    assert_refused(&["database.tls.mode=on"], &["/database/tls/mode"]);
}

#[test]
fn values_that_contradict_each_other_are_refused() {
    assert_refused(&["autoscaling.mode=keda"], &["monitoringEndpoint"]);
    assert_refused(&["autoscaling.mode=hpa", "autoscaling.minReplicas=9"], &["autoscaling.minReplicas is above"]);
    assert_refused(&["autoscaling.mode=keda", "autoscaling.minReplicas=0"], &["/autoscaling/minReplicas"]);
    assert_refused(&["config.address=127.0.0.1"], &["no probe would ever pass"]);
    assert_refused(&["config.concurrency=16"], &["must leave two of config.databaseConnectionsMax (16)"]);
    assert_refused(&["extraEnv[0].name=MESH_RELAY", "extraEnv[0].value=off"], &["extraEnv sets MESH_RELAY"]);
}

#[test]
fn a_consumer_that_would_lose_events_is_refused() {
    let error = |set: &str| {
        let values = Values::of_a_mesh().set("provisioning.consumers.a.filter_subjects={evt.a.b.v1.*}");
        helm().template("mesh", &values.set(set)).map(drop).unwrap_err()
    };
    assert!(error("provisioning.consumers.a.max_deliver=5").contains("max_deliver"));
    assert!(error("provisioning.consumers.a.ack_policy=none").contains("ack_policy"));
    assert!(error("provisioning.consumers.b.description=x").contains("filter_subjects"));
    assert!(error("provisioning.streamReplicas=2").contains("streamReplicas"));
}

/// The service would find no consumer and crash-loop.
#[test]
fn a_service_whose_consumer_is_left_out_is_refused() {
    let error = |chart: &str, values: &Values| helm().template(chart, values).map(drop).unwrap_err();
    let trial = Values::new().file("helm/examples/values-shop-trial.yaml");
    let mails = error("shop", &trial.set("notifications.enabled=true"));
    assert!(mails.contains("take notifications from that list"), "{mails}");
    let production = Values::new().file("helm/examples/values-shop-existing-nats.yaml");
    let orders = production.set("mesh.provisioning.without={orders}");
    assert!(error("shop", &orders).contains("take orders from that list"));
    // Allowed when another release creates the consumers.
    helm().template("shop", &orders.set("mesh.enabled=false")).unwrap();
    let unknown = Values::of_a_mesh().set("provisioning.without={mails}");
    assert!(error("mesh", &unknown).contains("mails, which is no service of the parent chart"));
}

/// The template guards also apply with `--skip-schema-validation`.
#[test]
fn the_guards_do_not_need_the_schema() {
    let chart = charts::root().join("helm/service").display().to_string();
    let arguments =
        ["template", "x", &chart, "--skip-schema-validation", "--set", "image.repository=x,image.tag=1", "--set"];
    for (set, word) in [
        ("nats.url=nats://n:4222,database.existingSecret=s,autoscaling.mode=keda", "monitoringEndpoint"),
        ("nats.url=nats://n:4222,database.existingSecret=s,image.digest=abc", "image.digest must be"),
        ("nats.url=nats://n:4222,database.existingSecret=s,terminationGracePeriodSeconds=5", "is 5, less than"),
    ] {
        let error = helm().run(&[&arguments[..], &[set]].concat(), std::path::Path::new("/")).unwrap_err();
        assert!(error.contains(word), "{error}");
    }
}
