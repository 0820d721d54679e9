//! The outbox holds all or none of a transaction's events, in commit order per key, under stable ids.

use std::sync::Arc;

use envelope::Event;
use sagamesh::testing::{TestBed, message};
use sagamesh::{Cause, Failure, Handled, Progress, PublishError, Received, Subscriber, Timer, Tx, Verdict};
use sagamesh_testkit::{Postgres, PostgresOptions};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::probe::{Act, AnswerOpened, Answered, Opened, SERVICE, service};
use crate::world::{World, count, database};

/// Sixteen writers each use three of six keys per transaction. Each commit is delayed after its sequences are assigned, and
/// about one in five is then rolled back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sequences_follow_commit_order_and_key_versions_have_no_gaps() {
    let postgres =
        Postgres::start(PostgresOptions::new().without_fsync().setting("track_commit_timestamp", "on")).await.unwrap();
    let world = World::on(&postgres).await;
    sqlx::raw_sql(
        "create function late() returns trigger language plpgsql as $$ begin
             perform pg_sleep(random() * 0.004);
             if random() < 0.05 then raise exception 'rolled back'; end if;
             return null;
         end $$;
         create constraint trigger late after insert on mesh.outbox deferrable initially deferred
             for each row execute function late()",
    )
    .execute(world.pool())
    .await
    .unwrap();
    let writer = Arc::new(world.writer().await);
    let writers = (0..16_u32).map(|task| {
        let writer = Arc::clone(&writer);
        tokio::spawn(async move {
            let mut committed = 0;
            for round in 0..10 {
                // Each transaction uses its keys in a different order, so locking them in that order would deadlock.
                let keys = [task, task * 5 + round, task + 3].map(|key| Uuid::from_u128(u128::from(key % 6) + 1));
                let events: Vec<Opened> = (0..6).map(|n| Opened { id: keys[n as usize % 3], n }).collect();
                committed += if writer.publish(&events).await.is_ok() { 6 } else { 0 };
            }
            committed
        })
    });
    let committed: i64 = futures_util::future::join_all(writers).await.into_iter().map(Result::unwrap).sum();

    let rows: Vec<(String, i64, f64, String, i64)> = sqlx::query_as(
        "select partition_key, key_version, extract(epoch from pg_xact_commit_timestamp(xmin))::float8, xmin::text,
                (convert_from(payload, 'utf8')::json ->> 'n')::bigint
         from mesh.outbox order by partition_key, seq",
    )
    .fetch_all(world.pool())
    .await
    .unwrap();
    assert_eq!(rows.len() as i64, committed, "only committed events");
    assert!((1..960).contains(&committed), "{committed} of 960: some, not all");
    for pair in rows.windows(2) {
        let [(key, version, at, transaction, n), (next_key, next_version, next_at, next_transaction, next_n)] = pair
        else {
            unreachable!()
        };
        if key != next_key {
            assert_eq!(*next_version, 1);
            continue;
        }
        assert_eq!(*next_version, version + 1, "key {key}");
        assert!(next_at >= at, "key {key} version {next_version} was committed before its predecessor");
        assert!(transaction != next_transaction || next_n > n, "within a transaction, in the order of publishing");
    }
    Arc::into_inner(writer).unwrap().stop().await.unwrap();
}

#[tokio::test]
async fn a_retried_handler_publishes_under_the_same_id() {
    let database = database().await;
    let event = message(&Opened { id: Uuid::from_u128(1), n: 1 }, Uuid::from_u128(9 << 80)).unwrap();
    let subscriber =
        AnswerOpened::script(|received| if received.attempt == 1 { Act::Fail("at first") } else { Act::Answer });
    let bed = TestBed::new(service().subscribe(subscriber.clone()), database.pool().clone());
    assert!(matches!(bed.deliver_message(event.clone(), false).await[0].1, Verdict::Retry(_)));

    // The retry runs in a new process.
    let bed = TestBed::new(service().subscribe(subscriber.clone()), database.pool().clone());
    assert_eq!(bed.deliver_message(event.clone(), true).await[0].1, Verdict::Handled);
    let entries = subscriber.entries();
    assert_eq!(entries.len(), 2);
    assert_eq!(entries[0].answer, entries[1].answer);
    let published: Vec<Uuid> =
        sqlx::query_scalar("select event_id from mesh.outbox").fetch_all(database.pool()).await.unwrap();
    assert_eq!(published, [entries[0].answer]);
}

/// Publishes one event with an implicit cause and one with an explicit cause.
struct AnswerTwice;

impl Subscriber for AnswerTwice {
    type Event = Opened;
    const NAME: &'static str = "answer-twice";

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        let Opened { id, n } = received.event;
        tx.publish(&Answered { id, n })?;
        tx.publish_for(&received.metadata, &Answered { id, n: n + 1 })?;
        Ok(Handled::Effect)
    }
}

#[tokio::test]
async fn events_with_one_cause_get_distinct_ids() {
    let database = database().await;
    let bed = TestBed::new(service().subscribe(AnswerTwice), database.pool().clone());
    bed.deliver(&Opened { id: Uuid::from_u128(1), n: 1 }).await.unwrap();
    assert_eq!(count(database.pool(), "select count(distinct event_id) from mesh.outbox").await, 2);
}

#[tokio::test]
async fn nothing_of_a_transaction_that_was_rolled_back_is_published() {
    let database = database().await;
    let subscriber = AnswerOpened::script(|received| if received.event.n == 1 { Act::Reject } else { Act::Panic });
    let bed = TestBed::new(service().subscribe(subscriber.clone()), database.pool().clone());
    for n in 1..=2 {
        bed.deliver(&Opened { id: Uuid::from_u128(n.into()), n }).await.unwrap();
    }
    assert_eq!(subscriber.entries().len(), 2, "both published before they failed");
    assert_eq!(count(database.pool(), "select count(*) from mesh.outbox").await, 0);
    assert_eq!(count(database.pool(), "select count(*) from mesh.key_version").await, 0);
    assert_eq!(count(database.pool(), "select count(*) from effect").await, 0);
}

#[tokio::test]
async fn an_invalid_event_is_refused_before_it_reaches_the_database() {
    let database = database().await;
    let bed = TestBed::new(service(), database.pool().clone());
    bed.tick(&Arc::new(Refusals)).await.unwrap();
    // The transaction committed, so no statement failed in the database; that would have aborted it.
    let rows: Vec<(i64, String)> =
        sqlx::query_as("select key_version, partition_key from mesh.outbox").fetch_all(database.pool()).await.unwrap();
    assert_eq!(rows, [(1, "fine".to_owned())]);
}

/// Tries to publish invalid events, then publishes a valid one.
struct Refusals;

impl Timer for Refusals {
    const NAME: &'static str = "refusals";

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let cause = Cause { event_id: Uuid::from_u128(1), correlation_id: Uuid::from_u128(2), hops: 0 };
        tx.continue_flow(cause.clone());
        let noted = |key: &str, text: String| Noted { key: key.to_owned(), text, number: 1 };
        assert!(matches!(tx.publish(&noted("fine", "x".repeat(65_536))), Err(PublishError::Body(_))), "too large");
        assert!(matches!(tx.publish(&noted("fine", "a\0b".to_owned())), Err(PublishError::Body(_))), "NUL");
        let beyond = Noted { number: 1 << 53, ..noted("fine", String::new()) };
        assert!(matches!(tx.publish(&beyond), Err(PublishError::Body(_))), "an integer that a double does not hold");
        for key in ["", "a b", "a\r\nb", "\u{e9}"] {
            let refused = tx.publish(&noted(key, String::new()));
            assert!(matches!(refused, Err(PublishError::Subject(_) | PublishError::Header(_))), "key {key:?}");
        }
        let foreign = tx.publish(&Elsewhere { id: Uuid::from_u128(1) });
        assert!(matches!(foreign, Err(PublishError::ForeignEvent { domain: "elsewhere", service: SERVICE })));
        tx.continue_flow(Cause { hops: envelope::HOPS_MAX, ..cause.clone() });
        let loops = tx.publish(&noted("fine", String::new()));
        assert!(matches!(loops, Err(PublishError::TooManyHops { hops }) if hops == envelope::HOPS_MAX + 1));
        tx.set_context(crate::fixtures::tenant::TENANT, &7)?;
        tx.continue_flow(cause);
        assert!(tx.context(crate::fixtures::tenant::TENANT).is_err(), "one flow's context does not pass to the next");
        assert_eq!(tx.staged_count(), 0);
        tx.publish(&noted("fine", "x".to_owned()))?;
        Ok(Progress::Idle)
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Noted {
    key: String,
    text: String,
    number: i64,
}

impl Event for Noted {
    const DOMAIN: &'static str = SERVICE;
    const NAME: &'static str = "noted";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.key.clone()
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Elsewhere {
    id: Uuid,
}

impl Event for Elsewhere {
    const DOMAIN: &'static str = "elsewhere";
    const NAME: &'static str = "happened";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}
