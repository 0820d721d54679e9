//! Tests the rendering of `nats/` as custom resources for NACK, the JetStream controller.

use charts::Values;
use serde_json::{Value, json};

use super::helm;

/// The API group and version that supports every declared field.
const API: &str = "jetstream.nats.io/v1beta2";

/// The chart `mesh` in a cluster where NACK is installed.
pub(crate) fn values() -> Values {
    Values::of_a_mesh().set("provisioning.mode=nack").api(API)
}

/// The same below the chart `shop`, which has buckets and consumers.
pub(crate) fn values_of_the_shop() -> Values {
    Values::of_the_shops_mesh().set("mesh.provisioning.mode=nack").api(API)
}

fn spec(values: &Values, kind: &str, name: &str) -> Value {
    helm().template("mesh", values).unwrap().manifest.the(kind, &format!("shop-mesh-{name}")).at("/spec").clone()
}

#[test]
fn streams_buckets_and_consumers_are_resources_and_there_is_no_job() {
    let manifest = helm().template("shop", &values_of_the_shop()).unwrap().manifest;
    let names = |kind: &str| manifest.of(kind).iter().map(|object| object.name().to_owned()).collect::<Vec<_>>();
    let buckets = ["dead", "inbox", "recipients"].map(|what| format!("shop-mesh-kv-{what}-notifications"));
    let streams = ["evt", "declarations", "ops"].map(|stream| format!("shop-mesh-{stream}"));
    assert_eq!(names("Stream"), [buckets, streams].concat());
    let services = ["inventory", "notifications", "orders", "payments"].map(|service| format!("shop-mesh-{service}"));
    assert_eq!(names("Consumer"), services);
    assert!(manifest.of("Job").is_empty());
}

/// An omitted field gets the resource's default, which may differ from the server's: storage defaults to memory, for instance.
#[test]
fn a_resource_spells_out_every_declared_field() {
    let stream = spec(&values(), "Stream", "evt");
    let expected = json!({
        "name": "EVT", "description": "All facts of the mesh", "subjects": ["evt.>"], "retention": "limits",
        "storage": "file", "discard": "new", "replicas": 1, "maxConsumers": -1, "maxMsgs": -1, "maxMsgsPerSubject": -1,
        "maxBytes": -1, "maxMsgSize": -1, "maxAge": "1209600000000000ns", "duplicateWindow": "120000000000ns",
        "compression": "none", "allowAtomicPublish": true, "allowDirect": false, "denyDelete": false, "denyPurge": true,
        "preventDelete": true,
    });
    assert_eq!(stream, expected);
    let events = spec(&values(), "Stream", "ops");
    assert_eq!(
        events["republish"],
        json!({ "source": "mesh.ops.*.events", "destination": "mesh.ops.{{wildcard(1)}}" })
    );

    let team = values()
        .set("provisioning.nackAccount=operator")
        .set("provisioning.consumers.loyalty.filter_subjects={evt.payments.refund_issued.v1.*}")
        .set("provisioning.consumers.loyalty.deliver_policy=by_start_time")
        .set("provisioning.consumers.loyalty.opt_start_time=2026-01-01T00:00:00Z");
    let expected = json!({
        "streamName": "EVT", "durableName": "loyalty", "filterSubjects": ["evt.payments.refund_issued.v1.*"],
        "deliverPolicy": "byStartTime", "optStartTime": "2026-01-01T00:00:00Z", "replayPolicy": "instant",
        "ackPolicy": "explicit", "ackWait": "30000000000ns", "maxDeliver": -1, "maxAckPending": 1000, "maxWaiting": 64,
        "replicas": 0, "preventDelete": true, "account": "operator",
        "metadata": { "mesh.order": "across_replicas", "mesh.key_order": "across_subscribers" },
    });
    assert_eq!(spec(&team, "Consumer", "loyalty"), expected);
}

/// Removing a release or a resource must not delete events or consumer positions.
#[test]
fn deleting_a_resource_keeps_its_stream_or_consumer() {
    let manifest = helm().template("shop", &values_of_the_shop()).unwrap().manifest;
    for object in ["Stream", "Consumer"].into_iter().flat_map(|kind| manifest.of(kind)) {
        assert_eq!(object.at("/metadata/annotations/helm.sh~1resource-policy"), "keep", "{object:?}");
        assert_eq!(object.at("/spec/preventDelete"), true, "{object:?}");
    }
}

#[test]
fn a_missing_controller_or_unsupported_field_is_refused() {
    let render_error = |values: &Values| helm().template("mesh", values).map(drop).unwrap_err();
    let absent = render_error(&Values::of_a_mesh().set("provisioning.mode=nack"));
    // Without its control loop, the controller does not correct drift.
    assert!(absent.contains("install its chart first, with jetstream.controlLoop=true"), "{absent}");
    let unstated = values().set("provisioning.consumers.loyalty.filter_subjects={evt.a.b.v1.*}");
    assert!(render_error(&unstated).contains("provisioning.consumers.loyalty.deliver_policy is required"));
    let unknown = unstated
        .set("provisioning.consumers.loyalty.deliver_policy=all")
        .set("provisioning.consumers.loyalty.no_such_field=on");
    let unknown = render_error(&unknown);
    assert!(unknown.contains("consumer loyalty has no_such_field: on, for which NACK has no word"), "{unknown}");
}

/// NACK applies `pinned_client` only together with a timeout.
#[test]
fn a_pinned_consumer_keeps_its_policy_group_and_timeout() {
    let pinned = values()
        .set("provisioning.consumers.loyalty.filter_subjects={evt.a.b.v1.*}")
        .set("provisioning.consumers.loyalty.deliver_policy=all")
        .set("provisioning.consumers.loyalty.priority_policy=pinned_client")
        .set("provisioning.consumers.loyalty.priority_groups={one}");
    let timed = pinned.clone().set("provisioning.consumers.loyalty.priority_timeout=30000000000");
    for (values, time) in [(pinned, "2m"), (timed, "30000000000ns")] {
        let spec = spec(&values, "Consumer", "loyalty");
        let found = json!([spec["priorityPolicy"], spec["priorityGroups"], spec["pinnedTtl"]]);
        assert_eq!(found, json!(["pinned_client", ["one"], time]));
    }
}
