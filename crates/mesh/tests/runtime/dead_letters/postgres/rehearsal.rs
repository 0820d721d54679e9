//! A rehearsal shows what a redrive would do, and leaves no trace.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use sagamesh::prelude::*;
use serde_json::{Value, json};

use crate::fixtures::fault::{Fault, run_until_dead_lettered};
use crate::fixtures::operator::Operator;
use crate::probe::{Act, AnswerOpened, Answered, Opened, opened, service};
use crate::world::{World, execute};

const LETTERS: &str = "select count(*) from mesh.dead_letter";

async fn rehearse(operator: &Operator, filter: Value) -> Vec<Value> {
    operator.ask("dead.rehearse", json!({ "filter": filter })).await["letters"].as_array().unwrap().clone()
}

fn outcomes(letters: &[Value]) -> Vec<&str> {
    letters.iter().map(|letter| letter["outcome"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rehearsal_shows_the_events_of_the_redrive_and_changes_nothing() {
    let world = World::start().await;
    let fault = Fault::new();
    let running = run_until_dead_lettered(&world, &fault.rejecting(), &[opened(1, 1), opened(1, 2)], 2).await;
    let operator = Operator::of(&world).await;
    let before = operator.letters(json!({})).await;
    let failing = rehearse(&operator, json!({})).await;
    assert_eq!((outcomes(&failing), &failing[0]["detail"]), (vec!["failed", "waits"], &json!("not now, not ever")));

    fault.fix();
    let fixed = rehearse(&operator, json!({ "reason": "rejected" })).await;
    assert_eq!(outcomes(&fixed), ["handled", "handled"]);
    assert_eq!(operator.letters(json!({})).await, before);
    assert_eq!(world.count("select count(*) from effect").await, 0);
    assert_eq!(world.count("select count(*) from mesh.outbox_events").await, 2);

    operator.redrive(json!({}), 1).await;
    world.until_published().await;
    let stored = world.stored().await;
    for (index, letter) in fixed.iter().enumerate() {
        let event = &letter["events"][0];
        let real = &stored[2 + index];
        assert_eq!(
            (&event["event_id"], event["body"].as_str().unwrap().as_bytes()),
            (&json!(real.id()), &real.body[..])
        );
    }
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_and_a_deferred_constraint_fail_only_their_own_dead_letters() {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|received| match (received.attempt, received.event.n) {
        (1, _) => Act::Reject,
        // This panic skips the hook, whose backtrace can take longer than the two seconds of a rehearsal.
        (_, 1) => std::panic::resume_unwind(Box::new("as scripted")),
        _ => Act::Answer,
    });
    execute(world.pool(), "alter table effect add unique (n) deferrable initially deferred").await;
    let running = world.run(service().subscribe(subscriber)).await;
    for (key, n) in [(1_u8, 1), (2, 2), (3, 2), (4, 3)] {
        running.publish(&[opened(key.into(), n)]).await.unwrap();
        world.until_count(LETTERS, key.into()).await;
    }
    let letters = rehearse(&Operator::of(&world).await, json!({})).await;
    assert_eq!(outcomes(&letters), ["failed", "handled", "failed", "handled"], "{letters:?}");
    running.stop().await.unwrap();
}

#[subscriber("defers")]
async fn defers(tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
    tx.defer("delete from seat").rows(1).await?;
    if received.attempt == 1 { Err(Failure::Reject(anyhow::anyhow!("not yet"))) } else { Ok(Handled::Effect) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deferred_write_is_seen_by_the_next_dead_letter_and_rolled_back() {
    let world = World::start().await;
    execute(world.pool(), "create table seat as select 1 as number").await;
    let running = world.run(service().subscribe(Defers)).await;
    for key in [1_u8, 2] {
        running.publish(&[opened(key.into(), 1)]).await.unwrap();
        world.until_count(LETTERS, key.into()).await;
    }
    let letters = rehearse(&Operator::of(&world).await, json!({})).await;
    assert_eq!(outcomes(&letters), ["handled", "failed"], "{letters:?}");
    assert_eq!(world.count("select count(*) from seat").await, 1);
    running.stop().await.unwrap();
}

/// Counts its calls, which are all rejected.
struct Calls(Arc<AtomicU32>);

impl CallSubscriber for Calls {
    type Event = Opened;
    type Output = ();
    const NAME: &'static str = "calls";

    async fn call(&self, _: Call, _: &Received<Opened>) -> Result<(), Failure> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Err(Failure::Reject(anyhow::anyhow!("declined")))
    }

    async fn record(&self, _: &mut Tx, _: Received<Opened>, (): ()) -> Result<Handled, Failure> {
        Ok(Handled::Effect)
    }
}

#[subscriber("schedules")]
async fn schedules(tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
    tx.schedule(&Answered { id: received.event.id, n: 7 }, Duration::from_secs(60)).await?;
    if received.attempt == 1 { Err(Failure::Reject(anyhow::anyhow!("not yet"))) } else { Ok(Handled::Effect) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_refused_and_scheduled_events_are_shown() {
    let world = World::start().await;
    let calls = Arc::new(AtomicU32::new(0));
    let running = world.run(service().subscribe(Schedules).subscribe_call(Calls(Arc::clone(&calls)))).await;
    running.publish(&[opened(1, 1)]).await.unwrap();
    world.until_count(LETTERS, 2).await;
    let operator = Operator::of(&world).await;
    assert_eq!(outcomes(&rehearse(&operator, json!({ "subscriber": "calls" })).await), ["refused"]);
    let (_, refusal) = operator.refusal("rebuild.preview", json!({ "subscriber": "calls" })).await;
    assert!(refusal.contains("it calls another system"), "{refusal}");
    assert_eq!(calls.load(Ordering::SeqCst), 1);

    operator.discard(json!({ "subscriber": "schedules" }), 1).await;
    let letters = rehearse(&operator, json!({ "state": "discarded" })).await;
    let event = &letters[0]["events"][0];
    assert!(event["due_at"].is_string() && event["event_type"] == "probe.answered.v1", "{letters:?}");
    assert_eq!(world.count("select count(*) from mesh.scheduled").await, 0);
    running.stop().await.unwrap();
}
