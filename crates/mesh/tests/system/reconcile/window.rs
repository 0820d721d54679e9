//! Tests a server whose duplicate window still has the id of a message that it has lost.

use std::time::Duration;

use async_nats::jetstream::stream::Config;
use sagamesh_testkit::wait;
use sagamesh_testkit::wait::elapse;
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::reconcile::{ask, events};
use crate::probe::service;
use crate::world::{PATIENCE, World, durable, stream};

/// The server acknowledges the republished event as a duplicate, with the sequence of the lost message.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_duplicate_ack_that_names_the_lost_sequence_does_not_count() {
    let mut lasting = stream();
    lasting["duplicate_window"] = json!(3_600_000_000_000_u64);
    let world = World::declared(&lasting, &durable()).await;
    let running = world.run(service()).await;
    running.publish(&events(0..5)).await.unwrap();
    world.until_published().await;
    let id = world.stored().await[2].id();
    let stream = world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
    stream.delete_message(3).await.unwrap();
    ask(&world, true).await.unwrap();
    world.until_count("select count(*) from mesh.outbox where lost_sequence = 3", 1).await;
    // Other keys do not wait.
    running.publish(&events(5..9)).await.unwrap();
    world.until_count("select count(*) from mesh.outbox", 1).await;
    elapse(Duration::from_secs(2)).await;
    assert_eq!(world.count("select count(*) from mesh.outbox").await, 1, "the server has not taken it");

    let forgetful = Config { duplicate_window: Duration::from_millis(100), ..stream.cached_info().config.clone() };
    world.jetstream().await.update_stream(forgetful).await.unwrap();
    wait::until("the event on the stream", PATIENCE, || async {
        let sent: Vec<(Uuid, i64)> =
            sqlx::query_as("select event_id, stream_sequence from mesh.outbox_sent where event_id = $1")
                .bind(id)
                .fetch_all(world.pool())
                .await
                .map_err(|error| error.to_string())?;
        let stored = world.stored().await;
        let sequence = stored.iter().find(|message| message.id() == id).map(|message| message.sequence);
        match (&sent[..], sequence) {
            ([(_, recorded)], Some(sequence)) if u64::try_from(*recorded) == Ok(sequence) => Ok(()),
            seen => Err(format!("{seen:?}")),
        }
    })
    .await
    .unwrap();
    running.stop().await.unwrap();
}
