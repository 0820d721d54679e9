//! An operator's acts, whose events and states only the program can check.

use rig::PATIENCE;
use serde_json::{Value, json};
use uuid::Uuid;

use super::orders;
use super::probe::{Probe, Replica};

/// Sends a request to a control endpoint. The error is the service's refusal.
pub(crate) async fn ask(nats: &sagamesh_testkit::Nats, subject: &str, request: &Value) -> Result<Value, String> {
    let client = nats.admin().await.unwrap();
    let reply = sagamesh_testkit::wait::until(subject, PATIENCE, || {
        let request = async_nats::Request::new().payload(request.to_string().into()).timeout(Some(PATIENCE));
        client.send_request(subject.to_owned(), request)
    });
    let reply = reply.await.unwrap();
    match reply.headers.as_ref().and_then(|headers| headers.get("Nats-Service-Error")) {
        Some(refusal) => Err(refusal.to_string()),
        None => Ok(serde_json::from_slice(&reply.payload).unwrap()),
    }
}

pub(crate) fn act(key: &str, mut action: Value) -> Value {
    action["key"] = json!(key);
    json!({ "flow_id": envelope::ids::flow(key), "action": action })
}

/// The request that applies an act, under an id that depends on the act alone.
pub(crate) fn applying(act: &Value) -> Value {
    let id = envelope::ids::derive_named(Uuid::max(), "test", &act.to_string());
    json!({ "act_id": id, "who": "kim", "because": "ticket 7", "act": act })
}

async fn preview(probe: &Probe, act: &Value) -> Result<Value, String> {
    ask(&probe.nats, "mesh.ctl.probe.act.preview", act).await
}

fn correction(id: &str, path: &[&str], json: &str) -> Value {
    let changes = json!([{ "path": path, "value": json }]);
    act(id, json!({ "do": "correct", "saga": "order", "changes": changes, "personal": ["phone"] }))
}

/// Sets a value in the state of an order.
pub(crate) async fn correct(probe: &Probe, id: &str, path: &[&str], json: &str) {
    let mut act = correction(id, path, json);
    let shown = preview(probe, &act).await.unwrap();
    act["action"]["revision"] = shown["state"]["revision"].clone();
    ask(&probe.nats, "mesh.ctl.probe.act.apply", &applying(&act)).await.unwrap();
}

pub(crate) async fn an_offered_event_is_checked_and_dual_published(probe: &Probe) {
    let weigh = |body: &str| act("acted", json!({ "do": "publish", "event": "probe.parcel_weighed", "body": body }));
    let refusal = preview(probe, &weigh(r#"{"grams":"heavy"}"#)).await.unwrap_err();
    assert!(refusal.contains("does not fit") && refusal.contains("grams"), "{refusal}");
    let weigh = weigh(r#"{"grams":4000}"#);
    assert_eq!(preview(probe, &weigh).await.unwrap()["events"][0]["body"], r#"{"id":"acted","kilos":4}"#);
    probe.assert_stored("acted", "|").await;
    for is_repeat in [false, true] {
        let applied = ask(&probe.nats, "mesh.ctl.probe.act.apply", &applying(&weigh)).await.unwrap();
        assert_eq!(applied["is_repeat"], is_repeat);
    }
    probe.until_stored("acted", "weight | parcel_weighed parcel_weighed").await;
}

pub(crate) async fn a_correction_is_checked_and_the_next_step_finds_it(probe: &Probe, replica: &Replica) {
    orders::begin(probe, replica, "fixed").await;
    for (field, json, why) in [("fone", r#""0""#, "has no field `fone`"), ("phone", "7", "the new state")] {
        let refusal = preview(probe, &correction("fixed", &[field], json)).await.unwrap_err();
        assert!(refusal.contains(why), "{refusal}");
    }
    correct(probe, "fixed", &["phone"], r#""0170-5551""#).await;
    orders::finish(replica, "fixed", "b").await;
    probe.until_stored("fixed", orders::COMPLETED).await;
    assert_eq!(probe.value("select state ->> 'phone' from mesh.saga_state where key = 'fixed'").await, "0170-5551");
    let leaks = "select count(*) from mesh.outbox_sent where convert_from(payload, 'utf8') like '%0170-5551%'";
    assert_eq!(probe.value(leaks).await, "0");
}
