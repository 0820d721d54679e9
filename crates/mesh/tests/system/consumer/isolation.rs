//! A handler that is not plain gets a transaction of its own, and the plain ones beside it go on sharing theirs.

use sagamesh::prelude::*;
use serde_json::json;

use super::shared::{EVENTS, run};
use crate::fixtures::operator::Operator;
use crate::probe::{AnswerOpened, Opened, service};
use crate::world::{World, execute};

/// A sequence is not rolled back, so it also counts what a handler did in a batch that has failed.
const TABLES: &str = "
    create table seen (subscriber text, attempt bigint);
    create sequence begun;
    create sequence settings;
    create sequence bare_statements";

async fn note(tx: &mut Tx, subscriber: &str, attempt: u32) -> Result<Handled, Failure> {
    let insert = sqlx::query("insert into seen select $1, $2 from nextval('begun')");
    insert.bind(subscriber).bind(i64::from(attempt)).execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

#[subscriber("sets-tenant")]
async fn sets_tenant(tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
    let handled = note(tx, "sets-tenant", received.attempt).await?;
    sqlx::query("select nextval('settings'), set_config('app.tenant', 'mine', true)").execute(&mut *tx).await?;
    Ok(handled)
}

#[subscriber("takes-connection")]
async fn takes_connection(tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
    let handled = note(tx, "takes-connection", received.attempt).await?;
    sqlx::query("select nextval('bare_statements')").execute(&mut **tx).await?;
    Ok(handled)
}

#[subscriber("opts-out", shares_transactions = false)]
async fn opts_out(tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
    note(tx, "opts-out", received.attempt).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_that_is_not_plain_never_runs_among_others_and_its_handler_stays_alone() {
    let world = World::start().await;
    execute(world.pool(), TABLES).await;
    let service =
        service().subscribe(AnswerOpened::always()).subscribe(SetsTenant).subscribe(TakesConnection).subscribe(OptsOut);
    let running = run(&world, service).await;
    let events = i64::from(EVENTS);
    world.until_count("select count(*) from mesh.inbox", 4 * events).await;
    let listed = Operator::of(&world).await.ask("subscriber.list", json!({})).await;
    running.stop().await.unwrap();

    assert_eq!(world.count("select count(distinct xmin::text) from seen where attempt = 1").await, 3 * events);
    assert_eq!(world.count("select count(*) from effect join seen on effect.xmin = seen.xmin").await, 0);
    assert_eq!(world.count("select last_value from settings").await, events);
    assert_eq!(world.count("select last_value from bare_statements").await, events);
    // Two are tried in one batch each, and again only if that batch times out before they are found out.
    let in_batches = world.count("select last_value from begun").await - 3 * events;
    assert!(in_batches <= 6, "{in_batches} runs have been rolled back");
    // The size of a batch depends on the machine's speed.
    let plain = world.count("select count(distinct xmin::text) from effect").await;
    assert!(plain < events, "the plain handler has needed {plain} transactions");

    let reasons = listed["subscribers"].as_array().unwrap().iter().map(|subscriber| subscriber["runs_alone"].as_str());
    let expected = [
        None,
        Some("it has a statement that can change the session"),
        Some("it takes the bare connection, as with `&mut **tx`, and not `&mut *tx`"),
        None,
    ];
    assert_eq!(Vec::from_iter(reasons), expected);
}
