//! A service whose subscribers note what they handle, and fail where the test has put a fault.
//!
//! Events with an odd number are `Opened`, and those with an even number `Answered`.

use async_nats::jetstream;
use sagamesh::prelude::*;
use sagamesh_testkit::wait;
use serde_json::Value;
use uuid::Uuid;

use crate::probe::{Answered, Opened, SERVICE};
use crate::world::{PATIENCE, World, durable, execute, stream};

pub(super) const PARKED: &str = "select count(*) from mesh.dead_letter";

/// Starts the servers, with these fields in the durable consumer.
pub(super) async fn start(fields: Value) -> World {
    let mut consumer = durable();
    consumer.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let world = World::declared(&stream(), &consumer).await;
    let tables =
        "create table note (position bigint generated always as identity, subscriber text, key uuid, n bigint);
                  create table fault (subscriber text, key uuid, n bigint, is_permanent boolean)";
    execute(world.pool(), tables).await;
    world
}

/// Changes the durable consumer while services run.
pub(super) async fn reconfigure(jetstream: &jetstream::Context, change: impl FnOnce(&mut jetstream::consumer::Config)) {
    let stream = jetstream.get_stream(sagamesh::STREAM).await.unwrap();
    let mut config = stream.consumer_info(SERVICE).await.unwrap().config;
    change(&mut config);
    stream.update_consumer(config).await.unwrap();
}

/// Publishes the events `first` to `last` of a key. A running service has to relay them.
pub(super) async fn publish(world: &World, key: u128, (first, last): (u32, u32)) {
    let key = Uuid::from_u128(key);
    let publish = format!(
        "select mesh.publish(case when n % 2 = 1 then 'probe.opened.v1' else 'probe.answered.v1' end, '{key}',
                             json_build_object('id', '{key}', 'n', n))
         from generate_series({first}, {last}) n"
    );
    execute(world.pool(), publish).await;
    world.until_published().await;
}

/// Makes a subscriber fail on event `n` of key 1.
pub(super) async fn add_fault(world: &World, subscriber: &str, n: u32, is_permanent: bool) {
    let key = Uuid::from_u128(1);
    execute(world.pool(), format!("insert into fault values ('{subscriber}', '{key}', {n}, {is_permanent})")).await;
}

pub(super) async fn remove_faults(world: &World) {
    execute(world.pool(), "delete from fault").await;
}

/// The events of a key that these subscribers have handled, in the order of their handling.
pub(super) async fn handled(world: &World, key: u128, subscribers: &[&str]) -> Vec<i64> {
    let select = sqlx::query_scalar("select n from note where key = $1 and subscriber = any ($2) order by position");
    select.bind(Uuid::from_u128(key)).bind(subscribers).fetch_all(world.pool()).await.unwrap()
}

/// Waits until the subscribers have handled as many events of the key as `expected` has, and compares them.
pub(super) async fn expect(world: &World, key: u128, subscribers: &[&str], expected: impl IntoIterator<Item = i64>) {
    let expected = Vec::from_iter(expected);
    let found = wait::until("the events to be handled", PATIENCE, || async {
        let found = handled(world, key, subscribers).await;
        if found.len() >= expected.len() { Ok(found) } else { Err(format!("{subscribers:?} have handled {found:?}")) }
    });
    assert_eq!(found.await.unwrap(), expected, "{subscribers:?}");
}

async fn note(tx: &mut Tx, subscriber: &str, key: Uuid, n: u32) -> Result<Handled, Failure> {
    let note = "with noted as (insert into note (subscriber, key, n) values ($1, $2, $3))
                select is_permanent from fault where (subscriber, key, n) = ($1, $2, $3)";
    let fault: Option<bool> =
        sqlx::query_scalar(note).bind(subscriber).bind(key).bind(i64::from(n)).fetch_optional(&mut *tx).await?;
    match fault {
        None => Ok(Handled::Effect),
        Some(true) => Err(Failure::Reject(anyhow::anyhow!("a lasting fault"))),
        Some(false) => Err(anyhow::anyhow!("a passing fault").into()),
    }
}

#[subscriber("confirm")]
pub(super) async fn confirm(tx: &mut Tx, Opened { id, n }: Opened) -> Result<Handled, Failure> {
    note(tx, "confirm", id, n).await
}

#[subscriber("audit")]
pub(super) async fn audit(tx: &mut Tx, Opened { id, n }: Opened) -> Result<Handled, Failure> {
    note(tx, "audit", id, n).await
}

#[subscriber("cancel")]
pub(super) async fn cancel(tx: &mut Tx, Answered { id, n }: Answered) -> Result<Handled, Failure> {
    note(tx, "cancel", id, n).await
}

#[subscriber("mail")]
pub(super) async fn mail(tx: &mut Tx, Answered { id, n }: Answered) -> Result<Handled, Failure> {
    note(tx, "mail", id, n).await
}

/// Notes its call outside any transaction, as another system would.
#[call("refund", record = record_refund)]
pub(super) async fn refund(pool: &sqlx::PgPool, _: Call, event: &Answered) -> Result<(), Failure> {
    let note = sqlx::query("insert into note (subscriber, key, n) values ('refund', $1, $2)");
    note.bind(event.id).bind(i64::from(event.n)).execute(pool).await?;
    Ok(())
}

async fn record_refund(_: &mut Tx, _: Answered, (): ()) -> Result<Handled, Failure> {
    Ok(Handled::Effect)
}
