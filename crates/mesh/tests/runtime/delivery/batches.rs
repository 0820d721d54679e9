//! Tests deferred writes, derived ids and early failures in the shared transaction of a test bed.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::anyhow;
use sagamesh::testing::TestBed;
use sagamesh::{BatchSubscriber, Failure, Handled, Received, Subscriber, Tx, Verdict, saga};
use sagamesh_testkit::TestDatabase;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;

use crate::fixtures::log::Log;
use crate::probe::{Answered, Opened, opened, service};
use crate::world::{PATIENCE, count, database, execute};

/// Defers its statement with the event's number and an array, which has a null element in event 2.
struct Defers {
    sql: &'static str,
    runs: Arc<AtomicU32>,
}

impl Subscriber for Defers {
    type Event = Opened;
    const NAME: &'static str = "defers";

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        self.runs.fetch_add(1, Ordering::SeqCst);
        let n = i32::try_from(received.event.n)?;
        tx.defer(self.sql).bind(n).bind(vec![(n != 2).then_some("NULL")]).rows(1).await?;
        Ok(Handled::Effect)
    }
}

const INSERT: &str = "insert into seen (n, texts) values ($1, $2)";

/// A bed with one connection, and the number of its handler's runs.
async fn bed(sql: &'static str) -> (TestDatabase, TestBed, Arc<AtomicU32>) {
    let database = database().await;
    let table = "create table seen (n int check (n <> 13), texts text[], query text default current_query())";
    execute(database.pool(), table).await;
    let options = (*database.pool().connect_options()).clone().options([("array_nulls", "off")]);
    let pool = PgPoolOptions::new().max_connections(1).acquire_timeout(PATIENCE).connect_lazy_with(options);
    let runs = Arc::new(AtomicU32::new(0));
    (database, TestBed::new(service().subscribe(Defers { sql, runs: Arc::clone(&runs) }), pool), runs)
}

/// Delivers one event for each number, and returns the labels of their verdicts.
async fn deliver(bed: &TestBed, numbers: RangeInclusive<u32>) -> Vec<&'static str> {
    let events: Vec<Opened> = numbers.map(|n| opened(n.into(), n)).collect();
    bed.deliver_batch(&events).await.unwrap().iter().map(|verdicts| verdicts[0].1.label()).collect()
}

/// The events whose writes were held back.
async fn held_back(bed: &TestBed) -> Vec<i32> {
    let select = sqlx::query_scalar("select n from seen where query like '%execute mesh%' order by n");
    select.fetch_all(bed.pool()).await.unwrap()
}

#[tokio::test]
async fn a_bed_holds_the_writes_of_a_batch_back_also_after_a_failure() {
    let (_database, bed, _) = bed(INSERT).await;
    assert_eq!(deliver(&bed, 12..=14).await, ["handled", "retry", "handled"]);
    assert_eq!(deliver(&bed, 15..=17).await, ["handled"; 3]);
    assert_eq!(deliver(&bed, 18..=18).await, ["handled"]);

    assert_eq!(held_back(&bed).await, [15, 16, 17, 18]);
    assert_eq!(count(bed.pool(), "select count(distinct query) from seen where n between 15 and 17").await, 1);
    let refused = bed.deliver_batch(&[opened(1, 1), opened(1, 2)]).await.unwrap_err().to_string();
    assert!(refused.contains("one event of a key"), "{refused}");
    assert_eq!(count(bed.pool(), "select count(*) from seen").await, 6);
}

#[tokio::test]
async fn no_value_of_a_write_that_is_held_back_is_in_the_text_of_its_query() {
    let (_database, bed, _) = bed(INSERT).await;
    assert_eq!(deliver(&bed, 4_711_081..=4_711_082).await, ["handled"; 2]);
    assert_eq!(held_back(&bed).await, [4_711_081, 4_711_082]);
    assert_eq!(count(bed.pool(), "select count(*) from seen where query ~ '471108|NULL'").await, 0);
}

#[tokio::test]
async fn a_write_with_a_result_outlives_a_migration_of_its_columns() {
    for sql in [
        "insert into seen (n, texts) values ($1, $2) returning *",
        "insert into seen (n, texts) values ($1, $2) returning n",
        "with added as (insert into seen (n, texts) values ($1, $2) returning *) select * from added",
    ] {
        let (_database, bed, runs) = bed(sql).await;
        assert_eq!(deliver(&bed, 3..=4).await, ["handled"; 2], "{sql}");
        execute(bed.pool(), "alter table seen add column added int, alter column n type bigint").await;
        assert_eq!(deliver(&bed, 5..=6).await, ["handled"; 2], "{sql}");

        assert_eq!(count(bed.pool(), "select sum(n)::bigint from seen").await, 18, "{sql}");
        assert_eq!(runs.load(Ordering::SeqCst), 4, "a batch has failed and run again: {sql}");
    }
}

#[tokio::test]
async fn a_null_element_stays_null_with_array_nulls_off() {
    let (_database, bed, _) = bed(INSERT).await;
    assert_eq!(deliver(&bed, 1..=3).await, ["handled"; 3]);

    let select = sqlx::query_scalar("select texts[1] from seen order by n");
    let elements: Vec<Option<String>> = select.fetch_all(bed.pool()).await.unwrap();
    assert_eq!(elements, [Some("NULL".to_owned()), None, Some("NULL".to_owned())]);
    assert_eq!(held_back(&bed).await, [1, 3]);
}

/// Notes the tenant that its deferred write finds. In event 2, a migration first adds a trigger that sets the tenant.
struct MeetsMigration(PgPool);

impl Subscriber for MeetsMigration {
    type Event = Opened;
    const NAME: &'static str = "meets-migration";

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        if received.event.n == 2 {
            let migration = "
                create function set_tenant() returns trigger language plpgsql as $$ begin
                    perform set_config('app.tenant', 'of an earlier handler', true);
                    return null;
                end $$;
                create trigger set_tenant after insert on found for each row execute function set_tenant()";
            let is_applied = count(&self.0, "select count(*) from pg_trigger where tgname = 'set_tenant'").await == 1;
            if !is_applied {
                sqlx::raw_sql(migration).execute(&self.0).await?;
            }
        }
        tx.defer("insert into found values (nullif(current_setting('app.tenant', true), ''))").await?;
        Ok(Handled::Effect)
    }
}

/// The transaction is the first, so it has checked the schema itself, just before the migration.
#[tokio::test]
async fn a_trigger_that_is_added_during_a_shared_transaction_is_noticed() {
    let database = database().await;
    let pool = database.pool();
    execute(pool, "create table found (tenant text)").await;
    let bed = TestBed::new(service().subscribe(MeetsMigration(pool.clone())), pool.clone());
    assert_eq!(deliver(&bed, 1..=3).await, ["handled"; 3]);

    let tenants: Vec<Option<String>> = sqlx::query_scalar("select tenant from found").fetch_all(pool).await.unwrap();
    assert_eq!(tenants, [None, None, None]);
}

/// Derives one id as if its batch had a single event, and stores it for each event beside the right one.
struct DerivesOneId;

impl BatchSubscriber for DerivesOneId {
    type Event = Opened;
    const NAME: &'static str = "derives-one-id";

    async fn handle(&self, tx: &mut Tx, batch: &[Received<Opened>]) -> Result<Vec<Handled>, Failure> {
        let id = tx.derive_id("receipt");
        for received in batch {
            let right = tx.derive_id_for(&received.metadata, "receipt");
            tx.defer("insert into effect (event_id, key, n) values ($1, $2, 0)").bind(id).bind(right).await?;
        }
        Ok(vec![Handled::Effect; batch.len()])
    }
}

#[tokio::test]
async fn a_batch_subscriber_that_calls_derive_id_gets_one_event_at_a_time() {
    let log = Log::capture();
    let database = database().await;
    let bed = TestBed::new(service().subscribe_batch(DerivesOneId), database.pool().clone());
    assert_eq!(deliver(&bed, 1..=3).await, ["handled"; 3]);
    assert_eq!(deliver(&bed, 4..=6).await, ["handled"; 3]);

    assert_eq!(count(bed.pool(), "select count(distinct event_id) from effect where event_id = key").await, 6);
    assert_eq!(count(bed.pool(), "select count(*) from effect").await, 6);
    log.assert_lines("it calls `derive_id`", 1);
}

/// Publishes, and then fails in the events 2 to 4 before it has sent SQL. It notes the number of each run.
struct FailsEarly(Arc<Mutex<Vec<u32>>>);

impl Subscriber for FailsEarly {
    type Event = Opened;
    const NAME: &'static str = "fails-early";

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        let Opened { id, n } = received.event;
        self.0.lock().unwrap().push(n);
        tx.publish(&Answered { id, n })?;
        match n {
            2 => return Err(Failure::Reject(anyhow!("no such address"))),
            3 => return Err(anyhow!("not yet").into()),
            4 => panic!("as scripted"),
            _ => {}
        }
        tx.defer("insert into effect (event_id, key, n) values ($1, $1, 0)").bind(id).await?;
        Ok(Handled::Effect)
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Picky {
    steps: u32,
}

#[saga("picky")]
impl Picky {
    #[step]
    async fn counted(&mut self, tx: &mut Tx, received: &Received<Opened>) -> Result<Handled, Failure> {
        self.steps += 1;
        if received.event.n == 5 {
            return Err(Failure::Reject(anyhow!("no such order")));
        }
        sqlx::query("select 1").execute(tx).await?;
        Ok(Handled::Effect)
    }
}

#[tokio::test]
async fn a_handler_that_fails_before_its_first_statement_leaves_its_batch() {
    let database = database().await;
    let runs = Arc::default();
    let service = service().subscribe(FailsEarly(Arc::clone(&runs))).saga::<Picky>();
    let bed = TestBed::new(service, database.pool().clone());
    let events: Vec<Opened> = (1..=6).map(|n| opened(n.into(), n)).collect();
    let verdicts = bed.deliver_batch(&events).await.unwrap();

    let failed = |is_step: bool| -> Vec<(u32, bool)> {
        let verdicts = verdicts.iter().flatten().filter(|(name, _)| (*name != FailsEarly::NAME) == is_step);
        let failures = (1..).zip(verdicts).filter(|(_, (_, verdict))| *verdict != Verdict::Handled);
        failures.map(|(n, (_, verdict))| (n, matches!(verdict, Verdict::Dead(_)))).collect()
    };
    assert_eq!((failed(false), failed(true)), (vec![(2, true), (3, false), (4, false)], vec![(5, true)]));
    assert_eq!(*runs.lock().unwrap(), [1, 2, 3, 4, 5, 6], "nothing runs again");
    for (expected, query) in [
        (3, "select count(*) from mesh.outbox where event_type like '%answered%'"),
        (3, "select count(*) from effect"),
        (5, "select count(*) from mesh.saga_state"),
        (8, "select count(*) from mesh.inbox group by xmin::text order by 1 desc limit 1"),
    ] {
        assert_eq!(count(bed.pool(), query).await, expected, "{query}");
    }
}
