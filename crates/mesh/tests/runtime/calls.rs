//! Calls to external systems run outside transactions, are counted and limited, and are not repeated once they have a result.

use sagamesh::testing::{TestBed, message};
use sagamesh::{Received, Verdict};
use uuid::Uuid;

use crate::fixtures::ask::{Ask, HELD, REJECTED, TROUBLED};
use crate::probe::{Act, AnswerOpened, Answered, Opened, opened, service};
use crate::world::{World, database, durable, execute, stream};

async fn results(bed: &TestBed) -> Vec<u32> {
    bed.published::<Answered>().await.unwrap().into_iter().map(|(_, event)| event.n).collect()
}

#[tokio::test]
async fn attempts_share_one_key_and_a_stored_result_is_reused() {
    let database = database().await;
    let ask = Ask::new();
    let raw = message(&opened(1, TROUBLED), Uuid::from_u128(7)).unwrap();
    // Each delivery uses a new process, and is flagged as a redelivery even if no call was made.
    let bed = || TestBed::new(service().subscribe_call(ask.clone()), database.pool().clone());
    let mut verdicts = Vec::new();
    for _ in 0..5 {
        verdicts.push(bed().deliver_message(raw.clone(), true).await.remove(0).1);
    }
    assert_eq!(verdicts[3..], [Verdict::Handled, Verdict::Duplicate], "{verdicts:?}");
    let key = envelope::ids::derive_named(Uuid::from_u128(7), "probe/ask", "mesh.call");
    assert_eq!(ask.calls(), [(key, 1), (key, 2), (key, 3)]);
    assert_eq!(results(&bed()).await, [3]);
}

#[tokio::test]
async fn no_call_is_made_behind_a_dead_letter() {
    let database = database().await;
    let ask = Ask::new();
    let bed = TestBed::new(service().subscribe_call(ask.clone()), database.pool().clone());
    assert!(matches!(bed.deliver(&opened(1, REJECTED)).await.unwrap()[..], [(_, Verdict::Dead(_))]));
    assert!(matches!(bed.deliver(&opened(1, 0)).await.unwrap()[..], [(_, Verdict::Parked(_))]));
    assert_eq!(ask.calls().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_janitor_removes_old_calls_but_not_one_that_a_redrive_may_repeat() {
    let mut expiring = stream();
    expiring["max_age"] = serde_json::json!(86_400_000_000_000_u64);
    let world = World::declared(&expiring, &durable()).await;
    let bed = TestBed::new(service().subscribe_call(Ask::new()), world.pool().clone());
    for event in [opened(1, REJECTED), opened(2, 0)] {
        bed.deliver(&event).await.unwrap();
    }
    execute(world.pool(), "update mesh.call set called_at = now() - interval '1 year'").await;
    let running = world.run(service()).await;
    world.until_count("select count(*) from mesh.call", 1).await;
    assert_eq!(world.count("select count(*) from mesh.call where rejection = 'never'").await, 1);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_late_result_is_ignored_once_the_next_attempt_has_begun() {
    let database = database().await;
    let ask = Ask::new();
    let raw = message(&opened(1, HELD), Uuid::from_u128(7)).unwrap();
    let beds = [(); 2].map(|()| TestBed::new(service().subscribe_call(ask.clone()), database.pool().clone()));
    let first = async {
        let verdict = beds[0].deliver_message(raw.clone(), false).await.remove(0).1;
        ask.gate.add_permits(1);
        verdict
    };
    let second = async {
        ask.until_calls(1).await;
        beds[1].deliver_message(raw.clone(), true).await.remove(0).1
    };
    let answer_the_first = async {
        ask.until_calls(2).await;
        ask.gate.add_permits(1);
    };
    let (first, second, ()) = tokio::join!(first, second, answer_the_first);
    assert!(matches!((&first, &second), (Verdict::Retry(_), Verdict::Handled)), "{first:?} {second:?}");
    assert_eq!(results(&beds[0]).await, [2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_calls_are_limited_and_hold_no_transaction_or_worker() {
    let world = World::start().await;
    let ask = Ask::new();
    let running = world.run(service().subscribe_call(ask.clone()).subscribe(AnswerOpened::always())).await;
    running.publish(&(1..=40).map(|key| opened(key, HELD)).collect::<Vec<_>>()).await.unwrap();
    // There are more slow calls than workers, yet the other subscriber makes progress.
    world.until_count("select count(*) from effect", 40).await;
    ask.until_calls(3).await;
    let open =
        "select count(*) from pg_stat_activity where datname = current_database() and state = 'idle in transaction'";
    world.until_count(open, 0).await;
    assert_eq!((ask.calls().len(), world.count("select count(*) from mesh.call").await), (3, 3));

    // A shutdown finishes the calls in flight, and starts no new ones.
    let stopped = tokio::spawn(running.stop());
    world.until_count("select count(owner) from mesh.outbox_lease where expires_at > now()", 0).await;
    ask.gate.add_permits(40);
    stopped.await.unwrap().unwrap();
    assert_eq!(ask.calls().len(), 3);
    let running = world.run(service().subscribe_call(ask.clone())).await;
    world.until_count("select count(*) from mesh.inbox where subscriber = 'ask'", 40).await;
    assert!(ask.calls().len() == 40 && ask.calls().iter().all(|(_, attempt)| *attempt == 1), "{:?}", ask.calls());
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_transaction_that_is_rerun_repeats_no_call() {
    let world = World::start().await;
    let ask = Ask::new();
    let fails = |received: &Received<Opened>| received.event.id.as_u128().is_multiple_of(10) && received.attempt == 1;
    let neighbour = AnswerOpened::script(move |received| if fails(received) { Act::Fail("once") } else { Act::Answer });
    let running = world.run(service().subscribe(neighbour).subscribe_call(ask.clone())).await;
    running.publish(&(1..=100).map(|key| opened(key, 0)).collect::<Vec<_>>()).await.unwrap();
    world.until_count("select count(*) from mesh.inbox", 200).await;
    assert_eq!(ask.calls().len(), 100);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_replay_without_a_captured_result_makes_no_call() {
    let database = database().await;
    let ask = Ask::new();
    let id = Uuid::from_u128(1);
    let line = serde_json::json!({
        "specversion": "1.0", "id": id, "source": "urn:mesh:probe", "type": "probe.opened.v1", "subject": id,
        "time": "2026-01-31T09:30:00.000Z", "data": { "id": id, "n": 0 },
    });
    let folder = sagamesh_testkit::scratch::dir("calls").unwrap();
    std::fs::write(folder.path().join("flow.jsonl"), format!("{line}\n")).unwrap();
    let bed = TestBed::new(service().subscribe_call(ask.clone()), database.pool().clone());
    let report = bed.replay(folder.path().join("flow.jsonl")).await.unwrap_err().to_string();
    assert!(report.contains("a replay makes none") && ask.calls().is_empty(), "{report}");
}
