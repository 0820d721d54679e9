//! Lost events are republished once, under their original ids. Expired events are not.

use std::collections::HashSet;

use sagamesh_testkit::StoreCopy;
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::order::{assert_ordered, ids_once};
use crate::fixtures::reconcile::{DAY_NANOS, assert_effects_once, compare, events, ids, until_settled, until_stored};
use crate::probe::{AnswerOpened, service};
use crate::world::{Stored, World, durable, execute, stream};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_lost_in_a_restore_are_republished_with_no_second_effect() {
    let world = World::start().await;
    let subscriber = AnswerOpened::always();
    let running = world.run(service().subscribe(subscriber.clone())).await;
    running.publish(&events(0..50)).await.unwrap();
    until_settled(&world, 50).await;
    let copy = StoreCopy::take(&world.nats).await.unwrap();
    running.publish(&events(50..100)).await.unwrap();
    until_settled(&world, 100).await;
    let before = world.stored().await;
    assert_eq!(before.len(), 200, "each event and its answer");
    copy.put_back(&world.nats).await.unwrap();
    world.nats.restart().await.unwrap();

    let after = until_stored(&world, &ids(&before)).await;
    ids_once(&after);
    assert_ordered(&after);
    assert_eq!(bodies(&after), bodies(&before));
    world.until_published().await;
    world.until_acknowledged(200).await;
    assert_effects_once(&world, 100).await;
    assert_eq!(subscriber.entries().len(), 100, "the inbox filters every duplicate");
    let answer = compare(&world).await;
    assert_eq!((&answer["lost"], &answer["error"]), (&json!(0), &json!(null)), "{answer}");
    assert_eq!(answer["republished_total"], 100);
    let metrics = reqwest::get(format!("http://{}/metrics", running.address())).await.unwrap().text().await.unwrap();
    let counted = metrics.lines().find_map(|line| line.strip_prefix("reconcile_republished_total "));
    assert!(counted.is_some_and(|count| count.parse::<u64>().unwrap() >= 100), "{metrics}");
    running.stop().await.unwrap();
}

/// Each event's id, subject, main headers and body, as an unordered set.
fn bodies(stored: &[Stored]) -> HashSet<(Uuid, String, String, Vec<u8>)> {
    let event = |message: &Stored| {
        let headers = [message.header("ce-time"), message.header("ce-sequence"), message.header("ce-type")].join(" ");
        (message.id(), message.subject.clone(), headers, message.body.clone())
    };
    stored.iter().map(event).collect()
}

/// Events committed during the outage are published at once, before the loss is detected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_events_are_republished_after_newer_ones_and_have_one_effect() {
    let world = World::start().await;
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    running.publish(&events(0..20)).await.unwrap();
    until_settled(&world, 20).await;
    let copy = StoreCopy::take(&world.nats).await.unwrap();
    running.publish(&events(20..60)).await.unwrap();
    until_settled(&world, 60).await;
    let before = world.stored().await;
    copy.put_back(&world.nats).await.unwrap();
    running.publish(&events(60..80)).await.unwrap();
    world.nats.restart().await.unwrap();

    let after = until_stored(&world, &ids(&before)).await;
    until_settled(&world, 80).await;
    ids_once(&after);
    assert_effects_once(&world, 80).await;
    // The republished events are in key order among themselves, and `ce-sequence` gives their original position.
    let lost: HashSet<Uuid> = before[40..].iter().map(Stored::id).collect();
    let mut again: Vec<Stored> = after.into_iter().filter(|message| lost.contains(&message.id())).collect();
    assert_eq!(again.len(), 80);
    let order = |messages: &[Stored]| -> Vec<(String, String)> {
        let place =
            |message: &Stored| (message.header("ce-subject").to_owned(), message.header("ce-sequence").to_owned());
        messages.iter().map(place).collect()
    };
    let found = order(&again);
    again.sort_by_key(|message| message.header("ce-sequence").to_owned());
    for key in found.iter().map(|(key, _)| key).collect::<HashSet<_>>() {
        let of_key = |order: &[(String, String)]| -> Vec<String> {
            order.iter().filter(|(of, _)| of == key).map(|(_, number)| number.clone()).collect()
        };
        assert_eq!(of_key(&found), of_key(&order(&again)), "key {key}");
    }
    running.stop().await.unwrap();
}

/// Keeps the result of each comparison that finds a loss. The one at the start may come before a requested one.
const LOGS_LOSSES: &str = "
    create table loss as select lost, republished from mesh.reconcile_state with no data;
    create function log_loss() returns trigger language plpgsql as $$
    begin insert into public.loss values (new.lost, new.republished); return null; end $$;
    create trigger log_loss after update on mesh.reconcile_state for each row
    when (new.lost > 0 and new.finished_at is not null) execute function log_loss()";

/// An event below the stream's first sequence has either expired or been lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn purged_events_are_republished_unless_they_had_expired() {
    let mut aging = stream();
    aging["max_age"] = json!(10 * DAY_NANOS);
    let world = World::declared(&aging, &durable()).await;
    let running = world.run(service()).await;
    running.publish(&events(0..20)).await.unwrap();
    world.until_published().await;
    let before = world.stored().await;
    // No comparison may run between the purge and the restart.
    running.stop().await.unwrap();
    execute(world.pool(), LOGS_LOSSES).await;
    // These are within a minute of the stream's maximum age, which is less than the allowed clock skew.
    sqlx::query("update mesh.outbox_sent set sent_at = now() - interval '9 days 23:59' where stream_sequence <= 15")
        .execute(world.pool())
        .await
        .unwrap();
    world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap().purge().await.unwrap();
    // After a restart, the server does not deduplicate them.
    world.nats.restart().await.unwrap();
    let running = world.run(service()).await;
    let answer = compare(&world).await;
    let losses = sqlx::query_as("select distinct lost::bigint, republished::bigint from loss");
    let losses: Vec<(i64, i64)> = losses.fetch_all(world.pool()).await.unwrap();
    assert_eq!((losses, &answer["republished_total"]), (vec![(5, 5)], &json!(5)), "{answer}");
    // A comparison only returns events to the outbox, and until they are published the stream has no last message to read up to.
    world.until_published().await;
    let young = ids(&before[15..]);
    assert_eq!(ids(&until_stored(&world, &young).await), young);
    running.stop().await.unwrap();
}
