//! How soon a committed or scheduled event is in the stream.

use std::time::Duration;

use sagamesh::clock::{Clock, System};
use sagamesh_testkit::{NatsOptions, NatsUser};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::events;
use crate::probe::{Answered, Opened, SERVICE, opened, service};
use crate::world::{World, execute};

const SENT: &str = "select count(*) from mesh.outbox_sent";

/// From the commit of a transaction that later ones have long overtaken until the stream has its event. Nothing wakes the relay.
pub(crate) async fn late_commit() -> Duration {
    let world = World::start().await;
    let mesh = service().start(world.config(), world.pool()).await.unwrap();
    let writer = world.writer().await;
    let mut late = world.pool().begin().await.unwrap();
    mesh.publisher("api").publish(&mut late, &opened(1_000, 0)).await.unwrap();
    writer.publish(&events(0..200)).await.unwrap();
    world.until_count(SENT, 200).await;
    // By then the relay polls at its slowest.
    sleep(Duration::from_secs(5)).await;

    let committed = System.now().as_offset();
    late.commit().await.unwrap();
    world.until_count(SENT, 201).await;
    let took = world.stored_at(201).await - committed;
    writer.stop().await.unwrap();
    mesh.shutdown().await.unwrap();
    took.unsigned_abs()
}

/// The longest delay of twenty events, each behind a gap that a rollback left, while two other transactions stay open.
pub(crate) async fn beside_idle_transactions() -> Duration {
    let world = World::start().await;
    let mesh = service().start(world.config(), world.pool()).await.unwrap();
    let publisher = mesh.publisher("api");
    let mut writer = world.pool().begin().await.unwrap();
    let write = "insert into effect (event_id, key, n) values (gen_random_uuid(), gen_random_uuid(), 0)";
    sqlx::query(write).execute(&mut *writer).await.unwrap();
    let mut reader = world.pool().begin().await.unwrap();
    let snapshot = "set transaction isolation level repeatable read; select count(*) from mesh.outbox";
    sqlx::raw_sql(snapshot).execute(&mut *reader).await.unwrap();

    let mut longest = Duration::ZERO;
    for (sequence, event) in (1..).zip(events(0..20)) {
        let mut rolled_back = world.pool().begin().await.unwrap();
        publisher.publish(&mut rolled_back, &event).await.unwrap();
        rolled_back.rollback().await.unwrap();
        let mut transaction = world.pool().begin().await.unwrap();
        publisher.publish(&mut transaction, &event).await.unwrap();
        let committed = System.now().as_offset();
        transaction.commit().await.unwrap();
        world.until_published().await;
        longest = longest.max((world.stored_at(sequence).await - committed).unsigned_abs());
    }
    mesh.shutdown().await.unwrap();
    longest
}

/// From a relay's start until it has published the other keys of a group in which one event is forbidden. The server never
/// answers that event, so a relay that waited for its timeout would take five seconds.
pub(crate) async fn behind_a_forbidden_event() -> Duration {
    let user = NatsUser::new(SERVICE)
        .publish(["evt.probe.opened.>", "$JS.API.>", "$JS.ACK.>", "mesh.wake.probe"])
        .subscribe(["_INBOX_probe.>", "mesh.>"])
        .inbox_prefix("_INBOX_probe");
    let world = World::with(NatsOptions::new().users([user])).await;
    let writer = world.writer().await;
    let mut keys = (1..).filter(|key| envelope::bucket(&Uuid::from_u128(*key).to_string()) < 4);
    let forbidden = Answered { id: Uuid::from_u128(keys.next().unwrap()), n: 1 };
    let others: Vec<Opened> = keys.take(40).map(|key| opened(key, 1)).collect();
    writer.publish(&others[..20]).await.unwrap();
    writer.publish(&[forbidden]).await.unwrap();
    writer.publish(&others[20..]).await.unwrap();

    let started = Instant::now();
    let running = world.run(service()).await;
    world.until_count(SENT, 40).await;
    let took = started.elapsed();
    running.stop().await.unwrap();
    writer.stop().await.unwrap();
    took
}

/// The longest delay of a hundred events that fall due within one second, among three replicas.
pub(crate) async fn scheduled() -> Duration {
    let world = World::start().await;
    let mut replicas = Vec::new();
    for _ in 0..3 {
        replicas.push(service().start(world.config(), world.pool()).await.unwrap());
    }
    world.until_count("select count(distinct owner) from mesh.outbox_lease", 3).await;
    let mut transaction = world.pool().begin().await.unwrap();
    for event in events(0..100) {
        let delay = Duration::from_secs(3) + Duration::from_millis(10) * event.n;
        replicas[0].publisher("api").schedule(&mut transaction, &event, delay).await.unwrap();
    }
    transaction.commit().await.unwrap();
    execute(world.pool(), "create table due as select event_ids[1] as event_id, due_at from mesh.scheduled").await;
    assert_eq!(world.count("select count(*) from due").await, 100, "some events were due before they were noted");

    world.until_count(SENT, 100).await;
    let longest =
        "select extract(epoch from max(sent_at - due_at))::float8 from mesh.outbox_sent join due using (event_id)";
    let seconds: f64 = sqlx::query_scalar(longest).fetch_one(world.pool()).await.unwrap();
    for replica in replicas {
        replica.shutdown().await.unwrap();
    }
    Duration::from_secs_f64(seconds)
}
