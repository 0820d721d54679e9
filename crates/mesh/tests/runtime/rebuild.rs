//! A rebuild resets a read model's tables, and applies each event of the stream once, in the order of its key.

use std::collections::HashSet;
use std::time::Duration;

use mesh::prelude::*;
use mesh::testing::{Running, message};
use serde_json::{Value, json};
use testkit::wait;
use uuid::Uuid;

use crate::dead_letters::asking::Operator;
use crate::probe::{Answered, LOCK, Opened, service};
use crate::world::{PATIENCE, World, elapse, execute};

const EFFECTS: &str = "select count(*) from effect";
const BLOCKED: &str =
    "select least(count(*), 1) from pg_stat_activity where datname = current_database() and wait_event = 'advisory'";
const DISORDERED: &str = "select count(*) from (select n, row_number() over (partition by key order by position) from effect) e where n <> row_number";

async fn insert(tx: &mut Tx, batch: &[Received<Opened>]) -> sqlx::Result<()> {
    let (keys, numbers): (Vec<_>, Vec<_>) = batch.iter().map(|it| (it.event.id, i64::from(it.event.n))).unzip();
    assert_eq!(keys.iter().collect::<HashSet<_>>().len(), keys.len(), "a batch has each key once");
    let insert =
        "insert into effect (event_id, key, n) select key, key, n from unnest($1::uuid[], $2::bigint[]) e (key, n)";
    sqlx::query(insert).bind(keys).bind(numbers).execute(&mut **tx).await.map(drop)
}

async fn clear(tx: &mut Tx) -> Result<(), Failure> {
    sqlx::query("delete from effect").execute(&mut **tx).await?;
    Ok(())
}

/// Waits while the test holds [`LOCK`], and publishes for event 99 against its declaration.
#[subscriber("list", publishes![], reset = clear)]
async fn list(tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
    sqlx::query(LOCK).execute(&mut **tx).await?;
    if received.event.n == 99 {
        tx.publish(&Answered { id: received.event.id, n: 99 })?;
    }
    insert(tx, &[received]).await?;
    Ok(Handled::Effect)
}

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
            sqlx::query("select pg_advisory_xact_lock_shared(7)").execute(&mut **tx).await?;
        }
        insert(tx, batch).await?;
        Ok(vec![Handled::Effect; batch.len()])
    }
}

/// With [`answer_row`], a read model whose result depends on the order across its two events, also of different keys.
#[subscriber("list", publishes![], read_model = "rows", reset = clear)]
async fn open_row(tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
    sqlx::query(LOCK).execute(&mut **tx).await?;
    insert(tx, &[received]).await?;
    Ok(Handled::Effect)
}

/// Multiplies the row that has the event's number, if that exists.
#[subscriber("answer", publishes![], read_model = "rows")]
async fn answer_row(tx: &mut Tx, event: Answered) -> Result<Handled, Failure> {
    sqlx::query("update effect set n = n * 100 where n = $1").bind(i64::from(event.n)).execute(&mut **tx).await?;
    Ok(Handled::Effect)
}

#[subscriber("tell", publishes![crate::sagas::events::Summed], read_model = "rows")]
async fn tell(_: &mut Tx, _: Opened) -> Result<Handled, Failure> {
    Ok(Handled::Effect)
}

#[subscriber("other")]
async fn other(_: &mut Tx, _: Answered) -> Result<Handled, Failure> {
    Ok(Handled::Effect)
}

struct Rig {
    world: World,
    operator: Operator,
}

impl Rig {
    async fn start(service: Service) -> (Self, Running) {
        let world = World::start().await;
        let (running, operator) = (world.run(service).await, Operator::of(&world).await);
        (Self { world, operator }, running)
    }

    /// Publishes event `n` of a key past the outbox. Copies have the same id.
    async fn publish(&self, key: u128, n: u32, copy: u8) {
        let raw = message(&Opened { id: Uuid::from_u128(key), n }, Uuid::from_u128(key << 32 | u128::from(n))).unwrap();
        self.world.publish(&raw, &format!("{key} {n} {copy}")).await;
    }

    async fn until_ended(&self) -> Value {
        let ended = wait::until("the end of the rebuild", PATIENCE, || async {
            let shown = self.operator.ask("rebuild.show", json!({ "subscriber": "list" })).await;
            if shown["state"] == "finished" || shown["state"] == "failed" { Ok(shown) } else { Err(shown) }
        });
        ended.await.unwrap()
    }

    async fn rebuild(&self, run: u32) -> Value {
        self.operator.ask("rebuild.start", request(run)).await;
        self.until_ended().await
    }

    async fn numbers(&self) -> Vec<i64> {
        sqlx::query_scalar("select n from effect order by key, position").fetch_all(self.world.pool()).await.unwrap()
    }

    async fn lock(&self) -> sqlx::PgTransaction<'static> {
        let mut lock = self.world.pool().begin().await.unwrap();
        sqlx::query(LOCK).execute(&mut *lock).await.unwrap();
        lock
    }
}

fn request(run: u32) -> Value {
    json!({ "subscriber": "list", "run": run, "who": "kim", "reason": "a bug" })
}

/// Event 22 of the hundred keys lies in the second page of 2,048 sequences.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_rebuild_continues_and_applies_each_event_once_while_other_subscribers_work() {
    let replica = || service().subscribe_batch(ListMany).subscribe(Other);
    let (rig, first) = Rig::start(replica()).await;
    let (world, round) = (&rig.world, |n| Vec::from_iter((1..=100).map(|key| Opened { id: Uuid::from_u128(key), n })));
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

/// A test bed reads no pauses, like a replica whose cache is out of date.
#[tokio::test]
async fn no_delivery_is_claimed_during_a_rebuild() {
    let database = crate::world::database().await;
    let bed = mesh::testing::TestBed::new(service().subscribe(List), database.pool().clone());
    execute(bed.pool(), "insert into mesh.rebuild (subscriber, requested_by, reason) values ('list', 'kim', 'a bug')")
        .await;
    let verdicts = bed.deliver(&Opened { id: Uuid::from_u128(1), n: 1 }).await.unwrap();
    assert!(!verdicts[0].1.is_settled(), "{verdicts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_are_passed_over_and_gaps_and_a_lost_start_need_consent() {
    let (rig, running) = Rig::start(service().subscribe(List)).await;
    assert_eq!(rig.rebuild(1).await["state"], "finished", "of an empty stream");
    for (n, copy) in [(1, 0), (2, 0), (3, 0), (3, 1), (4, 0)] {
        rig.publish(1, n, copy).await;
    }
    rig.world.until_count(EFFECTS, 4).await;
    let stream = rig.world.jetstream().await.get_stream(mesh::STREAM).await.unwrap();
    for erased in [2, 5] {
        stream.delete_message(erased).await.unwrap();
    }
    let gaps = async || rig.operator.ask("rebuild.preview", json!({ "subscriber": "list" })).await["gaps"].take();
    assert_eq!(gaps().await, json!({ "erased": 0, "unknown": 2 }));
    let created = envelope::Timestamp::from_offset(stream.cached_info().created);
    let record = "insert into mesh.erased_message values ('CREATED', 2, 'probe.opened.v1'), ('CREATED', 5, 'a.b.v1')";
    execute(rig.world.pool(), record.replace("CREATED", &created.to_string())).await;
    assert_eq!(gaps().await, json!({ "erased": 1, "unknown": 0 }));
    let mut second = request(2);
    let (_, refusal) = rig.operator.refusal("rebuild.start", second.clone()).await;
    assert!(refusal.ends_with("up to 1 of its messages were erased from the stream"), "{refusal}");
    second["partial"] = json!(true);
    rig.operator.ask("rebuild.start", second.clone()).await;
    assert_eq!(rig.until_ended().await["error"], Value::Null);
    assert_eq!(rig.numbers().await, [1, 3]);
    assert_eq!(rig.operator.ask("rebuild.start", second).await["state"], "finished", "a repeat starts nothing");

    stream.purge().sequence(3).await.unwrap();
    let mut third = request(3);
    let (_, refusal) = rig.operator.refusal("rebuild.start", third.clone()).await;
    assert!(refusal.ends_with("no longer reaches back to its start: 2 messages are gone"), "{refusal}");
    third["partial"] = json!(true);
    rig.operator.ask("rebuild.start", third).await;
    rig.until_ended().await;
    assert_eq!(rig.numbers().await, [3]);

    let erasure = "
        insert into mesh.erasure (erasure_id, requested_by, reason, forced, stream_head)
        values (gen_random_uuid(), 'kim', 'a request', false, '[1,3)')";
    execute(rig.world.pool(), erasure).await;
    let preview = rig.operator.ask("rebuild.preview", json!({ "subscriber": "list" })).await;
    assert_eq!([&preview["lost"], &preview["gaps"]], [&json!(0), &json!({ "erased": 1, "unknown": 1 })]);
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_hook_changes_nothing_and_a_failing_event_blocks_only_its_key() {
    let (rig, running) = Rig::start(service().subscribe(List)).await;
    for (key, n) in [(1, 1), (1, 2), (1, 3), (2, 4), (3, 99)] {
        rig.publish(key, n, 0).await;
    }
    rig.world.until_count(EFFECTS, 5).await;
    let pool = rig.world.pool();
    execute(
        pool,
        "create table note (position bigint references effect); insert into note select position from effect",
    )
    .await;
    let failed = rig.rebuild(1).await;
    assert!(failed["state"] == "failed" && failed["error"].to_string().contains("foreign key"), "{failed}");
    assert_eq!(rig.numbers().await, [1, 2, 3, 4, 99]);

    execute(pool, "drop table note; alter table effect add constraint bug check (n <> 2) not valid").await;
    assert_eq!(rig.rebuild(2).await["set_aside"], 3);
    assert_eq!(rig.numbers().await, [1, 4]);
    execute(pool, "alter table effect drop constraint bug").await;
    rig.world.until_count(EFFECTS, 4).await;
    assert_eq!(rig.numbers().await, [1, 2, 3, 4]);
    assert_eq!(rig.world.count("select count(*) from mesh.outbox_events").await, 1, "nothing is published again");
    assert_eq!(rig.operator.letters(json!({})).await[0]["reason"], "rejected");
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_model_is_rebuilt_as_one_in_stream_order_and_its_parked_deliveries_keep_their_order() {
    let (rig, first) = Rig::start(service().subscribe(OpenRow)).await;
    let (world, id) = (&rig.world, |n: u32| Uuid::from_u128(n.into()));
    let answer = async |key, n| {
        let raw = message(&Answered { id: id(key), n }, id(1_000 + n)).unwrap();
        world.publish(&raw, &format!("answer {n}")).await;
    };
    // The second subscriber is added later, so it has had neither these events nor the first run.
    assert_eq!(rig.rebuild(1).await["state"], "finished");
    for n in 1..=20 {
        rig.publish(n.into(), n, 0).await;
        answer(100 + n, n).await;
    }
    world.until_acknowledged(40).await;
    first.stop().await.unwrap();
    let second = world.run(service().subscribe(AnswerRow).subscribe(OpenRow)).await;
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
