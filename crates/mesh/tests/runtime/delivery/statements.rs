//! Tests the verdict when a handler's statement conflicts, fails or times out.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use sagamesh::testing::TestBed;
use sagamesh::{
    DeadReason, Failure, Handled, OrReject, ParkReason, Policy, Received, RetryCause, Subscriber, Tx, Verdict,
};
use sqlx::{AssertSqlSafe, PgPool};

use super::raw_event;
use crate::probe::{Answered, Opened, service};
use crate::world::{count, database};

/// Runs a failing statement the first `times` times, and then succeeds.
struct Statement {
    failing: &'static str,
    times: u32,
    /// Whether the handler ignores the statement's error.
    swallowed: bool,
    publishes: bool,
    entered: AtomicU32,
}

impl Subscriber for Statement {
    type Event = Opened;
    const NAME: &'static str = "statement";

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        let Opened { id, n } = received.event;
        let failing = self.entered.fetch_add(1, Ordering::SeqCst) < self.times;
        let sql = if failing { self.failing } else { "select 1" };
        let ran = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut *tx).await;
        if !self.swallowed {
            ran?;
        }
        if self.publishes {
            tx.publish(&Answered { id, n })?;
        }
        Ok(Handled::Effect)
    }
}

#[tokio::test]
async fn a_transaction_conflict_is_retried_at_once_and_uses_no_attempt() {
    for code in ["40001", "40P01", "23505"] {
        let database = database().await;
        let raise = format!("do $$ begin raise exception 'lost' using errcode = '{code}'; end $$");
        let racing = Statement {
            failing: raise.leak(),
            times: 3,
            swallowed: false,
            publishes: true,
            entered: AtomicU32::new(0),
        };
        let bed = TestBed::new(service().subscribe(racing), database.pool().clone());
        assert_eq!(bed.deliver_message(raw_event(1, 1), false).await[0].1, Verdict::Handled, "{code}");
        assert_eq!(count(database.pool(), "select count(*) from mesh.delivery_attempt").await, 0);
        assert_eq!(count(database.pool(), "select count(*) from mesh.outbox").await, 1);
    }
}

#[tokio::test]
async fn a_serialization_failure_that_persists_parks_the_delivery_and_uses_no_attempt() {
    let database = database().await;
    let failing = "do $$ begin raise exception 'lost' using errcode = '40001'; end $$";
    let losing = Statement { failing, times: u32::MAX, swallowed: false, publishes: false, entered: AtomicU32::new(0) };
    let bed = TestBed::new(service().subscribe(losing), database.pool().clone());
    let verdict = bed.deliver_message(raw_event(1, 1), false).await.remove(0).1;
    assert!(matches!(verdict, Verdict::Parked(ParkReason::Retrying(_))), "{verdict:?}");
    assert_eq!(count(database.pool(), "select attempts::bigint from mesh.dead_letter").await, 0);
}

/// After a failed statement, PostgreSQL answers COMMIT with a rollback and no error.
#[tokio::test]
async fn a_swallowed_statement_error_still_fails_the_delivery() {
    for publishes in [false, true] {
        let database = database().await;
        let swallowing =
            Statement { failing: "select 1 / 0", times: 1, swallowed: true, publishes, entered: AtomicU32::new(0) };
        let bed = TestBed::new(service().subscribe(swallowing), database.pool().clone());
        let verdict = bed.deliver_message(raw_event(1, 1), false).await[0].1.clone();
        assert!(matches!(&verdict, Verdict::Retry(retry) if retry.cause == RetryCause::Failure), "{verdict:?}");
        assert_eq!(count(database.pool(), "select count(*) from mesh.inbox").await, 0);
        assert_eq!(bed.deliver_message(raw_event(1, 1), true).await[0].1, Verdict::Handled);
        assert_eq!(count(database.pool(), "select count(*) from mesh.outbox").await, i64::from(publishes));
    }
}

#[tokio::test]
async fn the_statement_timeout_is_a_minute_unless_the_session_sets_one() {
    for (given, expected) in [("0", 60_000), ("7s", 7_000), ("5min", 300_000)] {
        let database = database().await;
        let options = (*database.pool().connect_options()).clone().options([("statement_timeout", given)]);
        let note = "insert into effect (event_id, key, n)
                    select gen_random_uuid(), gen_random_uuid(), setting::bigint from pg_settings where name = 'statement_timeout'";
        let noting =
            Statement { failing: note, times: 1, swallowed: false, publishes: false, entered: AtomicU32::new(0) };
        let bed = TestBed::new(service().subscribe(noting), PgPool::connect_lazy_with(options));
        assert_eq!(bed.deliver_message(raw_event(1, 1), false).await[0].1, Verdict::Handled);
        assert_eq!(count(database.pool(), "select n from effect").await, expected, "{given}");
    }
}

/// After a stall the statement fails before it is abandoned, with the same verdict.
const GIVES_UP_AFTER: Duration = Duration::from_millis(50);

/// Abandons a statement that fails later.
struct Impatient;

impl Subscriber for Impatient {
    type Event = Opened;
    const NAME: &'static str = "impatient";

    async fn handle(&self, tx: &mut Tx, _: Received<Opened>) -> Result<Handled, Failure> {
        let slow = sqlx::raw_sql("select pg_sleep(1); select 1 / 0").execute(&mut *tx);
        tokio::time::timeout(GIVES_UP_AFTER, slow).await??;
        Ok(Handled::Effect)
    }
}

/// If it counted as an outage, it would use no attempt and be retried forever.
#[tokio::test]
async fn an_abandoned_statements_error_is_not_an_outage() {
    let database = database().await;
    let bed = TestBed::new(service().subscribe(Impatient), database.pool().clone());
    let verdict = bed.deliver_message(raw_event(1, 1), false).await[0].1.clone();
    assert!(matches!(&verdict, Verdict::Retry(retry) if retry.cause == RetryCause::Failure), "{verdict:?}");
    assert_eq!(count(database.pool(), "select count(*) from mesh.delivery_attempt").await, 1);
    assert_eq!(count(database.pool(), "select count(*) from mesh.inbox").await, 0);
}

#[tokio::test]
async fn or_reject_retries_a_statement_timeout() {
    let database = database().await;
    let run = async |sql: &'static str| sqlx::raw_sql(sql).execute(database.pool()).await.or_reject();
    assert!(matches!(run("set local statement_timeout = 10; select pg_sleep(60)").await, Err(Failure::Retry(_))));
    assert!(matches!(run("select 1 / 0").await, Err(Failure::Reject(_))));
}

/// Binds values that do not fit its statement, in the way that the event's number chooses.
struct Misbound;

impl Subscriber for Misbound {
    type Event = Opened;
    const NAME: &'static str = "misbound";

    fn policy(&self) -> Policy {
        Policy { attempts_max: 2, ..Policy::default() }
    }

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        // A connection prepares a statement for the values of its first use.
        let query = || sqlx::query("select $1::bigint");
        query().bind(1_i64).execute(&mut *tx).await?;
        match received.event.n {
            1 => sqlx::query("select $1::int, $2::int").bind(1).execute(&mut *tx).await.map(drop)?,
            2 => query().bind(1_i64).bind(2_i64).execute(&mut *tx).await.map(drop)?,
            3 => query().bind(1_i32).execute(&mut *tx).await.map(drop)?,
            _ => tx.defer("delete from effect where n = $1").await?,
        }
        Ok(Handled::Effect)
    }
}

/// PostgreSQL reports these with the code of a connection error.
#[tokio::test]
async fn a_missing_extra_or_wrong_bind_uses_its_attempts_and_is_dead_lettered() {
    let database = database().await;
    let bed = TestBed::new(service().subscribe(Misbound), database.pool().clone());
    for (n, error) in [(1_u32, "supplies 1 parameters"), (2, "supplies 2"), (3, "insufficient data"), (4, "supplies 0")]
    {
        let deliver = async |again: bool| bed.deliver_message(raw_event(n.into(), n), again).await.remove(0).1;
        let first = deliver(false).await;
        assert!(matches!(&first, Verdict::Retry(retry) if retry.cause == RetryCause::Failure), "{error}: {first:?}");
        assert_eq!(deliver(true).await, Verdict::Dead(DeadReason::AttemptsExhausted), "{error}");
        let letters = sqlx::query_scalar("select count(*) from mesh.dead_letter where strpos(detail, $1) > 0");
        let letters: i64 = letters.bind(error).fetch_one(database.pool()).await.unwrap();
        assert_eq!(letters, 1, "{error}");
    }
}
