//! Ends what a crashed process has left behind, so that a test need not wait for it.

use async_nats::jetstream;
use sagamesh_testkit::wait;
use sqlx::PgPool;

use crate::probe::SERVICE;
use crate::world::{PATIENCE, execute};

/// Expires the leases of every relay. Call it while none runs.
pub(crate) async fn expire_relay_leases(pool: &PgPool) {
    execute(pool, "update mesh.outbox_lease set expires_at = now(); update mesh.outbox_relay set expires_at = now()")
        .await;
}

/// Has the server redeliver every unacknowledged message, as it would after `ack_wait`. Call it while no replica runs.
pub(crate) async fn expire_ack_wait(jetstream: &jetstream::Context) {
    let stream = jetstream.get_stream_no_info(sagamesh::STREAM).await.unwrap();
    // The redeliveries would go to a pull request that is still open.
    let durable = wait::until("the last pull request to end", PATIENCE, || async {
        let durable = stream.consumer_info(SERVICE).await.unwrap();
        if durable.num_waiting == 0 { Ok(durable) } else { Err(durable.num_waiting) }
    })
    .await
    .unwrap();
    let client = jetstream.client();
    let delivery = durable.delivered.consumer_sequence;
    // The server ignores a nak of a message that is acknowledged.
    for sequence in durable.ack_floor.stream_sequence + 1..=durable.delivered.stream_sequence {
        let subject = format!("$JS.ACK.{}.{SERVICE}.1.{sequence}.{delivery}.0.0", sagamesh::STREAM);
        client.publish(subject, "-NAK".into()).await.unwrap();
    }
    client.flush().await.unwrap();
}
