//! Deferred writes travel together, and have the outcome of statements that run where they stand.

mod values;

use futures_util::future::BoxFuture;
use sagamesh::{Failure, Handled, Policy, Received, Subscriber, Tx};

use super::shared::{EVENTS, run};
use crate::probe::{Answered, Opened, opened, service};
use crate::world::World;

type Handler = for<'t> fn(&'t mut Tx, i32) -> BoxFuture<'t, Result<(), Failure>>;

/// Calls its function with the event's number, and publishes an answer.
struct Writes(Handler);

impl Subscriber for Writes {
    type Event = Opened;
    const NAME: &'static str = "writes";

    fn policy(&self) -> Policy {
        Policy { attempts_max: 1, ..Policy::default() }
    }

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        let Opened { id, n } = received.event;
        self.0(tx, n.try_into()?).await?;
        tx.publish(&Answered { id, n })?;
        Ok(Handled::Effect)
    }
}

/// `query` tells which writes travelled together.
const SEEN: &str = "create table seen (n int primary key, found text, query text default current_query())";

const SETTLED: &str = "select count(*) from mesh.inbox";

async fn handle(handler: Handler) -> World {
    let world = World::start().await;
    sqlx::raw_sql(SEEN).execute(world.pool()).await.unwrap();
    let running = run(&world, service().subscribe(Writes(handler))).await;
    world.until_count(SETTLED, EVENTS.into()).await;
    world.until_published().await;
    running.stop().await.unwrap();
    world
}

async fn texts(world: &World, sql: &'static str) -> Vec<String> {
    sqlx::query_scalar(sql).fetch_all(world.pool()).await.unwrap()
}

async fn assert_mostly_together(world: &World) {
    let together = world.count("select count(*) from seen where query like '%execute %execute %'").await;
    assert!(together > i64::from(EVENTS) / 2, "{together} writes travelled with others");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_writes_of_a_batch_share_one_query_in_order() {
    let world = handle(|tx, n| {
        Box::pin(async move {
            tx.defer("insert into seen (n, found) values ($1, 'inserted')").bind(n).await?;
            Ok(tx.defer("update seen set found = found || ' and updated' where n = $1").bind(n).rows(1).await?)
        })
    })
    .await;
    assert_eq!(texts(&world, "select distinct found from seen").await, ["inserted and updated"]);
    assert_mostly_together(&world).await;
    let queries =
        "select count(*) from (select from seen group by xmin::text having count(distinct query) > 1) as split";
    assert_eq!(world.count(queries).await, 0, "transactions with several queries");
}

/// Every seventh handler reads, so it finds the writes of others held back as well as its own.
#[tokio::test]
async fn a_query_finds_the_writes_before_it_done() {
    let world = handle(|tx, n| {
        Box::pin(async move {
            tx.defer("insert into seen (n) values ($1)").bind(n).await?;
            if n % 7 == 0 {
                let own = sqlx::query("select from seen where n = $1").bind(n).fetch_optional(&mut *tx).await?;
                tx.defer("update seen set found = $2::text where n = $1").bind(n).bind(own.is_some()).await?;
            }
            Ok(())
        })
    })
    .await;
    assert_eq!(world.count("select count(*) from seen").await, i64::from(EVENTS));
    assert_eq!(world.count("select count(*) from seen where found = 'true'").await, i64::from(EVENTS / 7));
    // On a slow machine, the batch ends early, and the rest runs alone.
    let after_a_write = "select count(*) from seen as reader join seen as writer on writer.xmin = reader.xmin
                         where reader.found = 'true' and writer.found is null";
    assert!(world.count(after_a_write).await > 0, "no handler has read among others");
}

/// Asserts that only event 70 has failed, and has left neither a row nor an event. Returns its error.
async fn the_one_failure(world: &World) -> String {
    assert_eq!(world.count("select count(*) from seen where n <> 70").await, i64::from(EVENTS) - 1);
    assert_eq!(world.count("select count(*) from seen where n = 70").await, 0);
    assert_eq!(world.stored().await.len(), 2 * EVENTS as usize - 1);
    assert_eq!(texts(world, "select partition_key from mesh.dead_letter").await, [opened(70, 70).id.to_string()]);
    texts(world, "select detail from mesh.dead_letter").await.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_write_fails_its_own_delivery_with_its_own_error() {
    let world = handle(|tx, n| {
        Box::pin(async move {
            tx.defer("insert into seen (n) values ($1)").bind(n).await?;
            Ok(tx.defer("update seen set found = 1 / (n - 70) where n = $1").bind(n).await?)
        })
    })
    .await;
    let error = the_one_failure(&world).await;
    assert!(error.contains("division by zero"), "{error}");
}

/// The next handler has a query, so the mismatch shows while that one runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_changes_another_number_of_rows_fails_its_own_delivery() {
    let world = handle(|tx, n| {
        Box::pin(async move {
            if n == 71 {
                sqlx::query("select").execute(&mut *tx).await?;
            }
            tx.defer("insert into seen (n) values ($1)").bind(n).await?;
            Ok(tx.defer("update seen set found = '' where n = $1 and n <> 70").bind(n).rows(1).await?)
        })
    })
    .await;
    let error = the_one_failure(&world).await;
    assert!(error.contains("changed 0 rows instead of 1: update seen"), "{error}");
}

const FINDS_TENANT: &str = "insert into seen (n, found) values ($1, nullif(current_setting('app.tenant', true), ''))";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_deferred_statement_sets_holds_for_its_own_handler_only() {
    let world = handle(|tx, n| {
        Box::pin(async move {
            if n % 2 == 0 {
                tx.defer("with a as (select set_config('app.tenant', $1::text, true)) select from a").bind(n).await?;
            }
            Ok(tx.defer(FINDS_TENANT).bind(n).rows(1).await?)
        })
    })
    .await;
    let expected = "select count(*) from seen where found is not distinct from case when n % 2 = 0 then n::text end";
    assert_eq!(world.count(expected).await, i64::from(EVENTS));
}
