//! Values that cannot work are refused before anything is installed, with words that help.

use charts::Values;

use super::{helm, helms, refusal};

fn says(set: &[&str], words: &[&str]) {
    let said = refusal(set);
    for word in words {
        assert!(said.contains(word), "{set:?} should be refused with {word:?}:\n{said}");
    }
}

/// A misspelt key is silently nothing.
#[test]
fn unknown_keys_are_refused_by_both_helms() {
    let cases = [
        ("service", Values::of_a_service().set("replicas=3"), "replicas"),
        ("service", Values::of_a_service().set("image.repo=x"), "repo"),
        ("service", Values::of_a_service().set("metrics.serviceMonitor.enable=true"), "enable"),
        ("mesh", Values::new().set("nats.url=nats://n:4222").set("provisioning.replicas=3"), "replicas"),
        ("shop", Values::new().set("global.devStack.enabled=true").set("order.enabled=false"), "order"),
        // The chart is there under the names of its services only.
        ("shop", Values::new().set("global.devStack.enabled=true").set("service.replicaCount=1"), "service"),
        ("shop", Values::new().set("global.devStack.enabled=true").set("orders.replicas=1"), "replicas"),
    ];
    for (chart, values, key) in cases {
        for helm in helms() {
            let said = helm.template(chart, &values).map(drop).unwrap_err();
            assert!(said.to_lowercase().contains("additional propert") && said.contains(key), "{chart}: {said}");
        }
    }
}

#[test]
fn what_is_required_is_named() {
    let said = |values: Values| helm().template("service", &values).map(drop).unwrap_err();
    let nothing = said(Values::new().set("nats.url=nats://n:4222").set("database.existingSecret=s"));
    assert!(nothing.contains("image.repository is required"), "{nothing}");
    let no_nats = said(Values::new().set("image.repository=x").set("database.existingSecret=s"));
    assert!(no_nats.contains("nats.url is required") && no_nats.contains("global.nats.url"), "{no_nats}");
    assert!(!no_nats.contains("devStack"), "this chart brings no servers: {no_nats}");
    let no_database = said(Values::new().set("image.repository=x").set("nats.url=nats://n:4222"));
    assert!(no_database.contains("database.existingSecret is required"), "{no_database}");
    assert!(no_database.contains("database.enabled=false"), "{no_database}");
}

/// Its pods would look for ever for servers that nobody makes.
#[test]
fn servers_for_a_trial_are_refused_where_no_chart_brings_them() {
    let alone = Values::new().set("image.repository=x").set("global.devStack.enabled=true");
    let shop = Values::new().file("helm/examples/values-shop-trial.yaml").set("mesh.enabled=false");
    for (chart, values) in [("service", alone), ("shop", shop)] {
        for helm in helms() {
            let said = helm.template(chart, &values).map(drop).unwrap_err();
            assert!(said.contains("global.devStack.enabled brings its servers with the chart mesh"), "{chart}: {said}");
        }
    }
}

#[test]
fn values_out_of_range_are_refused() {
    says(&["autoscaling.mode=vpa"], &["/autoscaling/mode"]);
    says(&["migrations.mode=postInstall"], &["/migrations/mode"]);
    says(&["image.digest=sha256:abc"], &["/image/digest"]);
    says(&["config.drainSeconds=0"], &["/config/drainSeconds"]);
    says(&["config.port=80"], &["/config/port"]);
    says(&["config.address=localhost"], &["/config/address"]);
    says(&["config.otlpEndpoint=https://collector:4318"], &["/config/otlpEndpoint"]);
    says(&["nats.url=nats://user:password@nats:4222"], &["/nats/url"]);
    says(&["nats.url=http://nats:4222"], &["/nats/url"]);
    says(&["relay.mode=sidecar"], &["/relay/mode"]);
    says(&["networkPolicy.dns.ports={0}"], &["/networkPolicy/dns/ports"]);
    says(&["migrations.hookDeadlineSeconds=0"], &["/migrations/hookDeadlineSeconds"]);
    says(&["autoscaling.keda.durable=a.b"], &["/autoscaling/keda/durable"]);
    says(&["database.tls.mode=on"], &["/database/tls/mode"]);
}

#[test]
fn values_that_contradict_each_other_are_refused() {
    says(&["autoscaling.mode=keda"], &["monitoringEndpoint"]);
    says(&["autoscaling.mode=hpa", "autoscaling.minReplicas=9"], &["autoscaling.minReplicas is above"]);
    says(&["autoscaling.mode=keda", "autoscaling.minReplicas=0"], &["/autoscaling/minReplicas"]);
    says(&["config.address=127.0.0.1"], &["no probe would ever pass"]);
    says(&["config.concurrency=16"], &["must leave two of config.databaseConnectionsMax (16)"]);
    says(&["extraEnv[0].name=MESH_RELAY", "extraEnv[0].value=off"], &["extraEnv sets MESH_RELAY"]);
}

#[test]
fn a_consumer_that_would_lose_facts_is_refused() {
    let said = |set: &str| {
        let values =
            Values::new().set("nats.url=nats://n:4222").set("provisioning.consumers.a.filter_subjects={evt.a.b.v1.*}");
        helm().template("mesh", &values.set(set)).map(drop).unwrap_err()
    };
    assert!(said("provisioning.consumers.a.max_deliver=5").contains("max_deliver"));
    assert!(said("provisioning.consumers.a.ack_policy=none").contains("ack_policy"));
    assert!(said("provisioning.consumers.b.description=x").contains("filter_subjects"));
    assert!(said("provisioning.streamReplicas=2").contains("streamReplicas"));
}

/// It would start, find no consumer, and end, again and again.
#[test]
fn a_service_whose_consumer_is_left_out_is_refused() {
    let said = |chart: &str, values: &Values| helm().template(chart, values).map(drop).unwrap_err();
    let trial = Values::new().file("helm/examples/values-shop-trial.yaml");
    let mails = said("shop", &trial.set("notifications.enabled=true"));
    assert!(mails.contains("take notifications from that list"), "{mails}");
    let production = Values::new().file("helm/examples/values-shop-production.yaml");
    let orders = production.set("mesh.provisioning.without={orders}");
    assert!(said("shop", &orders).contains("take orders from that list"));
    // Another release makes the consumers.
    helm().template("shop", &orders.set("mesh.enabled=false")).unwrap();
    let unknown = Values::new().set("nats.url=nats://n:4222").set("provisioning.without={mails}");
    assert!(said("mesh", &unknown).contains("mails, which is no service of the shop"));
}

/// The guards hold for those who skip the schema, too.
#[test]
fn the_guards_do_not_need_the_schema() {
    let chart = charts::root().join("helm/service").display().to_string();
    let arguments = ["template", "x", &chart, "--skip-schema-validation", "--set", "image.repository=x", "--set"];
    for (set, word) in [
        ("nats.url=nats://n:4222,database.existingSecret=s,autoscaling.mode=keda", "monitoringEndpoint"),
        ("nats.url=nats://n:4222,database.existingSecret=s,image.digest=abc", "image.digest must be"),
        ("nats.url=nats://n:4222,database.existingSecret=s,terminationGracePeriodSeconds=5", "is 5, less than"),
    ] {
        let said = helm().run(&[&arguments[..], &[set]].concat(), std::path::Path::new("/")).unwrap_err();
        assert!(said.contains(word), "{said}");
    }
}
