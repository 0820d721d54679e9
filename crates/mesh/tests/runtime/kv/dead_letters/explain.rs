//! Tests the `explain` endpoint of a service without a database.

use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::kv::probe::{script, service};
use crate::fixtures::kv::world::KvWorld;
use crate::fixtures::operator::Operator;
use crate::fixtures::store::{Store, id};
use crate::probe::Act;

#[tokio::test]
async fn explain_reports_the_stored_state_of_each_delivery() {
    let world = KvWorld::start().await;
    let subscriber = script(|received| match received.event.n {
        1 => Act::Answer,
        2 => Act::Nothing,
        3 => Act::Reject,
        _ => Act::Fail("no paper"),
    });
    let running = world.run(service(subscriber.clone())).await;
    Store::Buckets(&world).deliver(&[(1, 1), (1, 2), (1, 3), (1, 4)]).await;
    // The entry that a failed attempt leaves while it waits for its retry.
    let failed = json!({
        "state": "failed", "attempt": 2, "instance": Uuid::from_u128(9),
        "history": [{ "attempt": 2, "at": "2026-01-01T00:00:00.000Z", "error": "no ink" }],
    });
    world.put("inbox_probe", &format!("send-note.{}", id(2, 1)), &failed).await;
    let operator = Operator::on(&world.nats).await;
    let events = [id(1, 1), id(1, 2), id(1, 3), id(1, 4), id(2, 1), id(9, 9)];
    let answer = operator.ask("explain", json!({ "events": events, "keys": ["k"] })).await;
    let deliveries = answer["deliveries"].as_array().unwrap();
    let states: Vec<_> = deliveries.iter().map(|delivery| delivery["state"].as_str().unwrap()).collect();
    assert_eq!(
        states,
        ["handled", "no_effect", "dead", "parked", "retrying"],
        "an event that was never delivered is omitted"
    );
    let fields =
        |delivery: &Value| ["event_id", "reason", "error", "attempts", "behind"].map(|name| delivery[name].clone());
    let null = || json!(null);
    assert_eq!(fields(&deliveries[0]), [json!(id(1, 1)), null(), null(), null(), null()]);
    assert_eq!(deliveries[1]["reason"], "no_need");
    let rejected = [json!(id(1, 3)), json!("rejected"), json!("not now, not ever"), json!(1), null()];
    assert_eq!(fields(&deliveries[2]), rejected);
    assert_eq!((&deliveries[3]["reason"], &deliveries[3]["behind"]), (&json!("behind"), &json!(id(1, 3))));
    let blocked = &answer["blocked"][0];
    let blocker = &answer["blocked"][0]["blocker"];
    assert_eq!((&blocked["event_id"], &blocker["event_id"]), (&json!(id(1, 4)), &json!(id(1, 3))), "{answer}");
    assert_eq!(operator.ask("dead.show", json!({ "id": blocker["id"] })).await["event_id"], blocker["event_id"]);
    assert_eq!(blocker["why"], "dead");
    assert_eq!((&deliveries[4]["attempts"], &deliveries[4]["error"]), (&json!(2), &json!("no ink")));
    assert_eq!(answer["unpublished"], json!([]));
    let many: Vec<Uuid> = (0..501).map(Uuid::from_u128).collect();
    assert_eq!(operator.refusal("explain", json!({ "events": many })).await.0, "400");
    assert_eq!(operator.refusal("explain", json!({ "colour": "red" })).await.0, "400");
    running.stop().await.unwrap();
}
