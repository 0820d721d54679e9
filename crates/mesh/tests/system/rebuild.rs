//! A rebuild resets a read model's tables, and applies each event of the stream once, in the order of its key.

use std::time::Duration;

use sagamesh::prelude::*;
use sagamesh::testing::message;
use sagamesh_testkit::wait::elapse;
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::rebuild::{EFFECTS, List, Rig, clear, insert, request};
use crate::probe::{Answered, LOCK, Opened, service};
use crate::world::execute;

const BLOCKED: &str =
    "select least(count(*), 1) from pg_stat_activity where datname = current_database() and wait_event = 'advisory'";
const DISORDERED: &str = "select count(*) from (select n, row_number() over (partition by key order by position) from effect) e where n <> row_number";

/// Waits at each key's event 22 while the test holds [`LOCK`].
struct ListMany;

impl BatchSubscriber for ListMany {
    type Event = Opened;
    const NAME: &'static str = "list";
    const PUBLISHES: Publishes = publishes![];
    const REBUILDS: bool = true;

    async fn reset(&self, tx: &mut Tx) -> Result<(), Failure> {
        clear(tx).await
    }

    async fn handle(&self, tx: &mut Tx, batch: &[Received<Opened>]) -> Result<Vec<Handled>, Failure> {
        if batch.iter().any(|it| it.event.n == 22) {
            sqlx::query("select pg_advisory_xact_lock_shared(7)").execute(&mut *tx).await?;
        }
        insert(tx, batch).await?;
        Ok(vec![Handled::Effect; batch.len()])
    }
}

/// With [`answer_row`], a read model whose result depends on the order across its two events, also of different keys.
#[subscriber("list", publishes![], read_model = "rows", reset = clear)]
async fn open_row(tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
    sqlx::query(LOCK).execute(&mut *tx).await?;
    insert(tx, &[received]).await?;
    Ok(Handled::Effect)
}

/// Multiplies the row that has the event's number, if that exists.
#[subscriber("answer", publishes![], read_model = "rows")]
async fn answer_row(tx: &mut Tx, event: Answered) -> Result<Handled, Failure> {
    sqlx::query("update effect set n = n * 100 where n = $1").bind(i64::from(event.n)).execute(&mut *tx).await?;
    Ok(Handled::Effect)
}

#[subscriber("tell", publishes![crate::fixtures::sagas::events::Summed], read_model = "rows")]
async fn tell(_: &mut Tx, _: Opened) -> Result<Handled, Failure> {
    Ok(Handled::Effect)
}

#[subscriber("other")]
async fn other(_: &mut Tx, _: Answered) -> Result<Handled, Failure> {
    Ok(Handled::Effect)
}

/// Event 22 of the hundred keys lies in the second page of 2,048 sequences.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_rebuild_continues_and_applies_each_event_once_while_other_subscribers_work() {
    let replica = || service().subscribe_batch(ListMany).subscribe(Other);
    let (rig, first) = Rig::start(replica()).await;
    let world = &rig.world;
    let round = |n| Vec::from_iter((1..=100).map(|key| Opened { id: Uuid::from_u128(key), n }));
    for numbers in [1..=21, 22..=23] {
        first.publish(&Vec::from_iter(numbers.flat_map(round))).await.unwrap();
        world.until_published().await;
    }
    world.until_count(EFFECTS, 2_300).await;
    execute(world.pool(), "update effect set n = -1").await;
    let lock = rig.lock().await;
    rig.operator.ask("rebuild.start", request(1)).await;
    world.until_count(BLOCKED, 1).await;
    first.publish(&round(24)[..10]).await.unwrap();
    first.publish(&[Answered { id: Uuid::from_u128(1), n: 1 }]).await.unwrap();
    world.until_count("select count(*) from mesh.inbox where subscriber = 'other'", 1).await;
    world.until_acknowledged(2_311).await;
    let oldest = world.count("select min(position) from effect").await;
    first.kill();
    let sever = "select pg_terminate_backend(pid) from pg_stat_activity where datname = current_database() and wait_event = 'advisory'";
    execute(world.pool(), sever).await;
    lock.rollback().await.unwrap();

    let second = world.run(replica()).await;
    assert_eq!(rig.until_ended().await["set_aside"], 0);
    world.until_count("select count(*) from mesh.dead_letter", 0).await;
    assert_eq!((world.count(EFFECTS).await, world.count(DISORDERED).await), (2_310, 0));
    assert_eq!(world.count("select min(position) from effect").await, oldest, "it did not start over");
    second.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reset_waits_for_a_delivery_in_flight() {
    let (rig, running) = Rig::start(service().subscribe(List)).await;
    let lock = rig.lock().await;
    rig.publish(1, 1, 0).await;
    rig.world.until_count(BLOCKED, 1).await;
    rig.operator.ask("rebuild.start", request(1)).await;
    elapse(Duration::from_millis(500)).await;
    lock.rollback().await.unwrap();
    rig.until_ended().await;
    rig.world.until_acknowledged(1).await;
    rig.world.until_count("select count(*) from mesh.dead_letter", 0).await;
    assert_eq!(rig.numbers().await, [1]);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_model_is_rebuilt_as_one_in_stream_order_and_its_parked_deliveries_keep_their_order() {
    let (rig, first) = Rig::start(service().subscribe(OpenRow)).await;
    let world = &rig.world;
    let id = |n: u32| Uuid::from_u128(n.into());
    let answer = async |key, n| {
        let raw = message(&Answered { id: id(key), n }, id(1_000 + n)).unwrap();
        world.publish(&raw, &format!("answer {n}")).await;
    };
    // The second subscriber is added later, so it has not had the first run, and fills itself with these events.
    assert_eq!(rig.rebuild(1).await["state"], "finished");
    for n in 1..=20 {
        rig.publish(n.into(), n, 0).await;
        answer(100 + n, n).await;
    }
    world.until_acknowledged(40).await;
    first.stop().await.unwrap();
    let second = world.run(service().subscribe(AnswerRow).subscribe(OpenRow)).await;
    world.until_count("select count(*) from mesh.rebuild where run = 0 and state = 'finished'", 1).await;
    assert_eq!(rig.numbers().await, Vec::from_iter((1..=20).map(|n| n * 100)));
    let preview = rig.operator.ask("rebuild.preview", json!({ "subscriber": "rows" })).await;
    assert_eq!([&preview["messages"], &preview["subscribers"]], [&json!(40), &json!(["answer", "list"])]);

    let lock = rig.lock().await;
    rig.operator.ask("rebuild.start", json!({ "subscriber": "answer", "run": 2, "who": "kim", "reason": "new" })).await;
    world.until_count(BLOCKED, 1).await;
    for n in 21..=30 {
        rig.publish(n.into(), n, 0).await;
        answer(n, n).await;
    }
    world.until_count("select count(*) from mesh.dead_letter", 20).await;
    lock.rollback().await.unwrap();
    assert_eq!(rig.until_ended().await["run"], 2);
    world.until_count("select count(*) from mesh.dead_letter", 0).await;
    assert_eq!(rig.numbers().await, Vec::from_iter((1..=30).map(|n| n * 100)));

    // A run that was recorded before a subscriber joined starts over with all of them.
    execute(world.pool(), "update mesh.rebuild set run = 3, state = 'resetting' where subscriber = 'list'").await;
    assert_eq!(rig.until_ended().await["run"], 4);
    assert_eq!(rig.numbers().await, Vec::from_iter((1..=30).map(|n| n * 100)));
    second.stop().await.unwrap();

    let third = world.run(service().subscribe(AnswerRow).subscribe(OpenRow).subscribe(Tell)).await;
    let (_, refusal) = rig.operator.refusal("rebuild.start", request(5)).await;
    assert!(refusal.contains("rows cannot be rebuilt: tell publishes probe.summed"), "{refusal}");
    third.stop().await.unwrap();
}
