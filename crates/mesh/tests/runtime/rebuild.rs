//! A rebuild passes over copies, asks before it accepts gaps, and survives a failing hook or event. A new read model fills itself.

use sagamesh::prelude::*;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::rebuild::{EFFECTS, List, Rig, clear, insert, request};
use crate::probe::{Answered, Opened, service};
use crate::world::execute;

/// A test bed reads no pauses, like a replica whose cache is out of date.
#[tokio::test]
async fn no_delivery_is_claimed_during_a_rebuild() {
    let database = crate::world::database().await;
    let bed = sagamesh::testing::TestBed::new(service().subscribe(List), database.pool().clone());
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
    let stream = rig.world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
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
    for (key, n) in [(1, 1), (1, 2), (1, 3), (2, 4)] {
        rig.publish(key, n, 0).await;
    }
    rig.world.until_count(EFFECTS, 4).await;
    let pool = rig.world.pool();
    execute(
        pool,
        "create table note (position bigint references effect); insert into note select position from effect",
    )
    .await;
    let failed = rig.rebuild(1).await;
    assert!(failed["state"] == "failed" && failed["error"].to_string().contains("foreign key"), "{failed}");
    assert_eq!(rig.numbers().await, [1, 2, 3, 4]);

    execute(pool, "drop table note; alter table effect add constraint bug check (n <> 2) not valid").await;
    assert_eq!(rig.rebuild(2).await["set_aside"], 2);
    assert_eq!(rig.numbers().await, [1, 4]);
    execute(pool, "alter table effect drop constraint bug").await;
    rig.world.until_count(EFFECTS, 4).await;
    assert_eq!(rig.numbers().await, [1, 2, 3, 4]);
    running.stop().await.unwrap();
}

#[subscriber("other")]
async fn other(_: &mut Tx, _: Opened) -> Result<Handled, Failure> {
    Ok(Handled::Effect)
}

/// Does not declare that it publishes nothing, and publishes for event 99.
#[subscriber("list", reset = clear)]
async fn list_loosely(tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
    if received.event.n == 99 {
        tx.publish(&Answered { id: received.event.id, n: 99 })?;
    }
    insert(tx, &[received]).await?;
    Ok(Handled::Effect)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_added_read_model_fills_itself_once_in_order_and_says_what_the_stream_has_lost() {
    let (rig, old) = Rig::start(service().subscribe(Other)).await;
    let world = &rig.world;
    for (key, n) in [(1, 1), (1, 2), (1, 3), (2, 4), (3, 99)] {
        rig.publish(key, n, 0).await;
    }
    world.until_acknowledged(5).await;
    old.stop().await.unwrap();
    world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap().purge().sequence(2).await.unwrap();
    rig.publish(1, 5, 0).await;
    execute(world.pool(), "insert into effect (event_id, key, n) values (gen_random_uuid(), repeat('0', 32)::uuid, 0)")
        .await;

    let replica = || world.run(service().subscribe(Other).subscribe(ListLoosely));
    let (first, second) = tokio::join!(replica(), replica());
    world.until_count("select count(*) from mesh.rebuild where state = 'finished'", 1).await;
    rig.publish(1, 6, 0).await;
    world.until_count("select count(*) from effect where n = 6", 1).await;
    assert_eq!(rig.numbers().await, [0, 2, 3, 5, 6, 4], "the row from before stays");
    assert_eq!(world.count("select count(*) from mesh.outbox_events").await, 0, "a fill publishes nothing");
    assert_eq!(rig.operator.letters(json!({})).await[0]["reason"], "rejected");
    let omissions = rig.operator.ask("subscriber.list", json!({})).await["omissions"].take();
    assert!(omissions[0]["detail"].to_string().contains("no longer had its first 1 messages"), "{omissions}");
    first.stop().await.unwrap();
    second.stop().await.unwrap();

    // A read model that an older release has run has no row, and is left as it is.
    execute(world.pool(), "delete from mesh.rebuild").await;
    let upgraded = replica().await;
    world.until_count("select count(*) from mesh.rebuild where last_sequence = 0 and omission is null", 1).await;
    upgraded.stop().await.unwrap();
}
