//! Tests the heartbeats and operational events that a running service publishes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_nats::Subscriber;
use futures_util::StreamExt;
use sagamesh::testing::{Running, message};
use sagamesh::{Backoff, OpsEvent};
use sagamesh_testkit::wait;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::probe::{Act, AnswerOpened, Opened, service};
use crate::world::{PATIENCE, World};

fn opened(key: u128, n: u32) -> Opened {
    Opened { id: Uuid::from_u128(key), n }
}

/// Reads until a message matches. On a timeout, the failure shows the last message.
async fn next_matching(messages: &mut Subscriber, what: &str, matches_message: impl Fn(&Value) -> bool) -> Value {
    let mut last = Value::Null;
    let found = tokio::time::timeout(PATIENCE, async {
        while let Some(message) = messages.next().await {
            last = serde_json::from_slice(&message.payload).unwrap();
            if matches_message(&last) {
                return;
            }
        }
    });
    assert!(found.await.is_ok(), "{what}: {last}");
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_sends_heartbeats_and_reports_dead_letters_at_once() {
    let world = World::start().await;
    let admin = world.nats.admin().await.unwrap();
    let mut beats = admin.subscribe("mesh.ops.probe").await.unwrap();
    let mut events = admin.subscribe("mesh.ops.probe.events").await.unwrap();
    admin.flush().await.unwrap();
    let locked = Arc::new(AtomicBool::new(true));
    let is_locked = Arc::clone(&locked);
    let subscriber = AnswerOpened::script(move |received| match received.event.n {
        2 if is_locked.load(Ordering::Relaxed) => Act::Fail("locked"),
        3 => Act::Reject,
        _ => Act::Answer,
    });
    let subscriber = subscriber.policy(|policy| {
        policy.attempts_max = 1_000;
        policy.backoff = Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(1) };
    });
    let running = world.run(service().subscribe(subscriber)).await;
    running.publish(&[opened(1, 1), opened(2, 2), opened(3, 3), opened(3, 4)]).await.unwrap();

    let dead = next_matching(&mut events, "a dead letter", |event| event["event"] == "DeadLettered").await;
    assert_eq!(
        (&dead["kind"], &dead["service"], &dead["subscriber"]),
        (&json!("event"), &json!("probe"), &json!("answer-opened"))
    );
    assert_eq!((&dead["state"], &dead["reason"], &dead["attempts"]), (&json!("dead"), &json!("rejected"), &json!(1)));
    assert_eq!(dead["key"], Uuid::from_u128(3).to_string());
    let behind = next_matching(&mut events, "a parked delivery", |event| event["event"] == "ParkedOutOfOrder").await;
    assert_eq!(behind["behind"], dead["event_id"]);

    // All but the failing delivery are settled or dead-lettered. Dead letters and the outbox are counted every few seconds.
    let handler = |beat: &Value| beat["handlers"][0].clone();
    let beat = next_matching(&mut beats, "the failing delivery", |beat| {
        let is_counted = handler(beat)["dead"] == 1 && handler(beat)["parked"] == 1 && beat["outbox"]["unsent"] == 0;
        is_counted && handler(beat)["retrying_count"] == 1 && handler(beat)["watermark"].is_u64()
    })
    .await;
    let failing = &handler(&beat)["retrying"][0];
    assert_eq!((&failing["error"], &failing["attempts_max"]), (&json!("locked"), &json!(1_000)));
    assert!(failing["attempt"].as_u64().unwrap() >= 1 && failing["next_at"].is_string(), "{failing}");
    let watermark = handler(&beat)["watermark"].as_u64().unwrap();
    let place = failing["sequence"].as_u64().unwrap();
    assert!(watermark < place, "{watermark} is past {place}, which is not settled");
    assert!(beat["unacknowledged"].as_u64().unwrap() >= 1);
    assert_eq!((&beat["database"]["ok"], &beat["nats"]["ok"]), (&json!(true), &json!(true)));
    // The service and the server it compares with share this machine's clock.
    assert!(beat["clock_offset_ms"].as_i64().unwrap().abs() < 2_000, "{beat}");
    let next = next_matching(&mut beats, "the next one", |_| true).await;
    assert_eq!(next["number"].as_u64().unwrap(), beat["number"].as_u64().unwrap() + 1);
    assert_eq!((&next["instance"], &next["contract"]), (&beat["instance"], &beat["contract"]));

    locked.store(false, Ordering::Relaxed);
    // By then the stream holds four `Opened` events and two answers.
    let settled = |beat: &Value| handler(beat)["watermark"] == 6 && handler(beat)["retrying_count"] == 0;
    next_matching(&mut beats, "everything settled", settled).await;
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_dropped_ops_event_is_counted_and_blocks_nothing() {
    let world = World::start().await;
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    running.publish(&[opened(1, 1)]).await.unwrap();
    world.until_count("select count(*) from effect", 1).await;
    world.nats.kill9().await;
    let context = Arc::clone(running.mesh().context());
    wait::until("the loss of an event", PATIENCE, || async {
        let event = OpsEvent::DuplicateIgnored { subscriber: "answer-opened".to_owned(), count: 1 };
        context.ops.emit(context.clock.now(), event);
        if context.ops.events_dropped() > 0 { Ok(()) } else { Err("none was dropped") }
    })
    .await
    .unwrap();
    // Requests still succeed: their events wait in the outbox.
    running.publish(&[opened(2, 1)]).await.unwrap();
    running.stop().await.unwrap();
}

/// Two replicas share the consumer, so a delivery in flight in one holds back the watermark of both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watermark_holds_for_all_replicas() {
    let world = World::start().await;
    let admin = world.nats.admin().await.unwrap();
    let mut beats = admin.subscribe("mesh.ops.probe").await.unwrap();
    admin.flush().await.unwrap();
    let failing = || {
        let subscriber =
            AnswerOpened::script(|received| if received.event.n == 2 { Act::Fail("locked") } else { Act::Answer });
        subscriber.policy(|policy| policy.attempts_max = 1_000)
    };
    let one = world.run(service().subscribe(failing())).await;
    let other: Running = world.run(service().subscribe(failing())).await;
    // The failing event must be the stream's first message, and the relays keep no order between keys.
    world.publish(&message(&opened(1, 2), Uuid::from_u128(7)).unwrap(), "failing").await;
    for key in 2..22 {
        one.publish(&[opened(key, 1)]).await.unwrap();
    }
    world.until_count("select count(*) from effect", 20).await;
    let mut seen = std::collections::BTreeSet::new();
    while seen.len() < 2 {
        // One replica has the failing delivery. Both report a watermark below it.
        let beat = next_matching(&mut beats, "a watermark", |beat| {
            beat["handlers"][0]["watermark"].is_u64() && beat["pending"] == 0
        })
        .await;
        assert!(beat["handlers"][0]["watermark"].as_u64().unwrap() < 1, "the first message is not settled: {beat}");
        seen.insert(beat["instance"].as_str().unwrap().to_owned());
    }
    one.stop().await.unwrap();
    other.stop().await.unwrap();
}
