//! Redrives and discards of locked dead letters, of those with long errors, and by a later build.

use std::time::Duration;

use envelope::Event;
use sagamesh::testing::{Running, TestBed};
use sagamesh::{Failure, Handled, Received, Subscriber, Tx};
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::fault::{Fault, effects, run_until_dead_lettered};
use crate::fixtures::operator::Operator;
use crate::probe::{Act, AnswerOpened, LOCK, opened, service};
use crate::world::{World, execute};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_redrive_skips_a_dead_letter_discarded_meanwhile() {
    let world = World::start().await;
    let fault = Fault::new();
    let is_there = fault.clone();
    let subscriber = AnswerOpened::script(move |_| if is_there.is_there() { Act::Reject } else { Act::Lock });
    let running = run_until_dead_lettered(&world, &subscriber, &[opened(1, 1)], 1).await;
    running.publish(&[opened(2, 1)]).await.unwrap();
    world.until_count("select count(*) from mesh.dead_letter", 2).await;
    fault.fix();
    let mut holding = world.pool().begin().await.unwrap();
    sqlx::query(LOCK).execute(&mut *holding).await.unwrap();
    let operator = Operator::of(&world).await;
    operator.start_redrive(json!({}), 1).await;
    world.until_count("select count(begun_at) from mesh.operation_item", 1).await;

    let done = operator.discard(json!({ "key": opened(2, 1).id }), 2).await;
    assert_eq!(done["outcomes"], json!({ "discarded": 1 }), "{done}");
    holding.commit().await.unwrap();
    let ended = operator.until_ended(1).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1, "refused": 1 }), "{ended}");
    assert_eq!(ended["troubles"][0]["detail"], "discarded meanwhile by kim");
    assert_eq!((effects(&world, 1).await, effects(&world, 2).await), (vec![1], vec![]));
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_with_long_errors_are_listed_and_shown() {
    let world = World::start().await;
    let letters = "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts,
                                                 subject, headers, payload, stream_sequence, build)
                   select 's', gen_random_uuid(), 't', n, 'dead', 'rejected', repeat('x', case n when 1 then 2000000 else 50000 end),
                          1, 's', '[]', '', n, 'b'
                   from generate_series(1, 25) n";
    execute(world.pool(), letters).await;
    let running = world.run(service()).await;
    let operator = Operator::of(&world).await;
    assert_eq!(operator.letters(json!({})).await.len(), 25);
    let shown = operator.ask("dead.show", json!({ "id": 1 })).await;
    assert_eq!(shown["detail"], format!("{}…", "x".repeat(16_384)));
    let (code, message) = operator.refusal("dead.list", json!({ "x".repeat(1_048_500): 1 })).await;
    assert_eq!((code.as_str(), message.len()), ("400", 1_000));
    running.stop().await.unwrap();
}

/// The timed-out handler still locks the dead letter after losing its slot, so its failure cannot be recorded at once.
#[tokio::test]
async fn a_redriven_handler_that_times_out_is_counted_and_not_rerun() {
    let world = World::start().await;
    let rejecting = AnswerOpened::script(|_| Act::Reject);
    let bed = TestBed::new(service().subscribe(rejecting.clone()), world.pool().clone());
    bed.deliver(&opened(1, 1)).await.unwrap();
    let subscriber = rejecting.then(|_| Act::TimeOutIn("select pg_sleep(1); select 1 / 0"));
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let ended = Operator::of(&world).await.redrive(json!({}), 1).await;
    assert_eq!((&ended["state"], &ended["outcomes"]), (&json!("finished"), &json!({ "failed": 1 })), "{ended}");
    assert_eq!(subscriber.entries().len(), 2);
    assert_eq!(world.count("select attempts::bigint from mesh.dead_letter").await, 2);
    running.stop().await.unwrap();
}

/// The same event in a later build's major version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct OpenedAgain {
    id: Uuid,
    n: u32,
}

impl Event for OpenedAgain {
    const DOMAIN: &'static str = "probe";
    const NAME: &'static str = "opened";
    const MAJOR: u16 = 2;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// The subscriber of the later build, under its old name.
struct Later;

impl Subscriber for Later {
    type Event = OpenedAgain;
    const NAME: &'static str = AnswerOpened::NAME;

    async fn handle(&self, tx: &mut Tx, received: Received<OpenedAgain>) -> Result<Handled, Failure> {
        sqlx::query("insert into effect (event_id, key, n) values ($1, $2, $3)")
            .bind(received.metadata.id)
            .bind(received.event.id)
            .bind(i64::from(received.event.n))
            .execute(&mut *tx)
            .await?;
        Ok(Handled::Effect)
    }
}

#[tokio::test]
async fn a_parked_newer_version_is_redriven_by_a_build_that_knows_it() {
    let world = World::start().await;
    let mut config = world.config();
    config.process.newer_version_wait = Duration::from_millis(1);
    let running = Running::start(service().subscribe(AnswerOpened::always()), config).await.unwrap();
    let event = OpenedAgain { id: Uuid::from_u128(1), n: 5 };
    world.publish(&sagamesh::testing::message(&event, Uuid::from_u128(9)).unwrap(), "newer").await;
    world.until_count("select count(*) from mesh.dead_letter where reason = 'newer_version'", 1).await;
    let operator = Operator::of(&world).await;
    // This build still cannot read it.
    let ended = operator.redrive(json!({}), 1).await;
    assert_eq!(ended["outcomes"], json!({ "failed": 1 }), "{ended}");
    assert_eq!(operator.letters(json!({ "state": "parked", "reason": "newer_version" })).await.len(), 1);
    running.stop().await.unwrap();

    let running = world.run(service().subscribe(Later)).await;
    let ended = operator.redrive(json!({ "reason": "newer_version" }), 2).await;
    assert_eq!(ended["outcomes"], json!({ "redriven": 1 }), "{ended}");
    assert_eq!(effects(&world, 1).await, [5]);
    running.stop().await.unwrap();
}
