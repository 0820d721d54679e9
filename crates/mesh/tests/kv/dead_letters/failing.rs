//! A dead letter that fails again remains, and a redrive stops automatically after repeated identical failures.

use mesh::Service;
use mesh::{Failure, Handled, Kv, Received, Subscriber};
use serde_json::json;

use super::asking::Operator;
use super::{Fault, publish, reasons, run_until_kept};
use crate::probe::{Act, Happened, SERVICE, SendNote};
use crate::world::World;

#[tokio::test]
async fn a_dead_letter_that_fails_again_records_each_attempt_and_blocks_its_key() {
    let world = World::start().await;
    let running = run_until_kept(&world, &Fault::new().rejecting(), &[(1, 1), (1, 2)], 2).await;
    let operator = Operator::of(&world).await;
    for operation in 1..=2 {
        let ended = operator.redrive(json!({ "reason": "rejected" }), operation).await;
        assert_eq!(ended["state"], "finished");
        assert_eq!(ended["outcomes"], json!({ "failed": 1, "waits": 1 }), "{ended}");
    }
    let letters = operator.letters(json!({ "reason": "rejected" })).await;
    assert_eq!((&letters[0]["state"], &letters[0]["attempts"]), (&json!("dead"), &json!(3)));
    let shown = operator.ask("dead.show", json!({ "id": letters[0]["id"] })).await;
    let attempts: Vec<_> = shown["history"].as_array().unwrap().iter().map(|entry| &entry["attempt"]).collect();
    assert_eq!(attempts, [2, 3], "{shown}");
    assert_eq!(shown["history"][1]["build"], "test");
    publish(&world, &[(1, 3)]).await;
    world.until_acknowledged().await;
    assert_eq!(operator.letters(json!({ "reason": "behind" })).await.len(), 2);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn five_identical_failures_in_a_row_stop_an_operation() {
    let world = World::start().await;
    let events: Vec<_> = (1..=8).map(|key| (key, 1)).collect();
    let running = run_until_kept(&world, &Fault::new().rejecting(), &events, 8).await;
    let operator = Operator::of(&world).await;
    let ended = operator.redrive(json!({}), 1).await;
    assert_eq!((&ended["state"], &ended["outcomes"]), (&json!("stopped"), &json!({ "failed": 5 })), "{ended}");
    let reason = ended["stop_reason"].as_str().unwrap();
    assert_eq!(reason, "5 failures in a row: send-note: not now, not ever");
    let letters = operator.letters(json!({})).await;
    assert_eq!(letters.iter().filter(|letter| letter["attempts"] == 1).count(), 3, "never tried");
    running.stop().await.unwrap();
}

/// A parked delivery that fails moves to a `dead.` key in the bucket, and keeps its id.
#[tokio::test]
async fn a_dead_letter_that_changes_state_is_stored_once() {
    let world = World::start().await;
    let subscriber = SendNote::script(|received| match received.event.n {
        1 => Act::Reject,
        _ => Act::Fail("no paper"),
    });
    let running = run_until_kept(&world, &subscriber, &[(1, 1), (1, 2)], 2).await;
    let operator = Operator::of(&world).await;
    let behind = operator.letters(json!({ "reason": "behind" })).await;
    operator.discard(json!({ "reason": "rejected" }), 1).await;
    let exhausted = testkit::wait::until("its attempts", crate::world::PATIENCE, || async {
        let letters = operator.letters(json!({})).await;
        if reasons(&letters) == ["attempts_exhausted"] { Ok(letters) } else { Err(json!(letters).to_string()) }
    });
    let exhausted = exhausted.await.unwrap();
    assert_eq!((&exhausted[0]["id"], &exhausted[0]["state"]), (&behind[0]["id"], &json!("dead")));
    assert_eq!((&exhausted[0]["attempts"], world.letters().await.len()), (&json!(3), 1));
    running.stop().await.unwrap();
}

/// The same subscriber under the name that a later build gives it.
struct Renamed;

impl Subscriber<Kv> for Renamed {
    type Event = Happened;
    const NAME: &'static str = "renamed";

    async fn handle(&self, _: &mut Kv, _: Received<Happened>) -> Result<Handled, Failure> {
        Ok(Handled::Effect)
    }
}

#[tokio::test]
async fn a_dead_letter_of_a_renamed_subscriber_is_refused_by_name() {
    let world = World::start().await;
    run_until_kept(&world, &Fault::new().rejecting(), &[(1, 1)], 1).await.stop().await.unwrap();
    let running = world.run(Service::without_database(SERVICE, "test").subscribe(Renamed)).await;
    let preview = Operator::of(&world).await.preview("redrive", json!({})).await;
    assert_eq!((&preview["eligible"], &preview["token"]), (&json!(0), &json!(null)));
    assert_eq!(preview["unknown_subscribers"], json!({ "send-note": 1 }));
    assert_eq!(world.letters().await.len(), 1);
    running.stop().await.unwrap();
}
