//! Baselines for the relay, in bare code on the same servers: atomic batches of 1,000, pipelined single publishes, and the row
//! move that any relay needs.

use std::collections::VecDeque;
use std::time::Instant;

use async_nats::header::{HeaderMap, NATS_BATCH_COMMIT, NATS_BATCH_ID, NATS_BATCH_SEQUENCE, NATS_MESSAGE_ID};
use async_nats::jetstream;
use async_nats::jetstream::message::PublishMessage;
use async_nats::{Client, Request};
use futures_util::future::try_join_all;
use sqlx::PgPool;
use uuid::Uuid;

use crate::rig::Rig;

/// Messages of a batch: the server's limit.
pub(crate) const BATCH: usize = 1_000;

/// A body and headers of the size that the relay sends.
struct Message {
    headers: HeaderMap,
    payload: Vec<u8>,
}

impl Message {
    fn numbered(run: u128, n: usize) -> Self {
        let id = Uuid::from_u128((run << 64) | n as u128).to_string();
        let mut headers = HeaderMap::new();
        for name in 0..14 {
            headers.insert(format!("ce-attribute{name}"), "a value of about thirty bytes..");
        }
        headers.insert(NATS_MESSAGE_ID, id);
        Self { headers, payload: vec![b'x'; 490] }
    }
}

/// Messages a second with atomic batches, one at a time.
pub(crate) async fn batched(rig: &Rig, messages: usize) -> anyhow::Result<f64> {
    let client = rig.nats.admin().await?;
    let begun = Instant::now();
    for batch in 0..messages / BATCH {
        one_batch(&client, batch).await?;
    }
    Ok((messages / BATCH * BATCH) as f64 / begun.elapsed().as_secs_f64())
}

async fn one_batch(client: &Client, batch: usize) -> anyhow::Result<()> {
    let id = format!("raw-{batch}");
    for n in 0..BATCH {
        let mut message = Message::numbered(1, batch * BATCH + n);
        message.headers.insert(NATS_BATCH_ID, id.as_str());
        message.headers.insert(NATS_BATCH_SEQUENCE, (n + 1).to_string());
        let subject = format!("evt.raw.happened.v1.{}", n % 64);
        if n + 1 < BATCH {
            client.publish_with_headers(subject, message.headers, message.payload.into()).await?;
            continue;
        }
        message.headers.insert(NATS_BATCH_COMMIT, "1");
        let request = Request::new().headers(message.headers).payload(message.payload.into());
        let answer = client.send_request(subject, request).await?;
        let answer: serde_json::Value = serde_json::from_slice(&answer.payload)?;
        anyhow::ensure!(answer["count"] == BATCH, "the batch was not stored: {answer}");
    }
    Ok(())
}

/// Messages a second with single publishes, 1,000 in flight all the time.
pub(crate) async fn pipelined(rig: &Rig, messages: usize) -> anyhow::Result<f64> {
    let jetstream = jetstream::new(rig.nats.admin().await?);
    let begun = Instant::now();
    let mut acks = VecDeque::with_capacity(BATCH);
    for n in 0..messages {
        if acks.len() == BATCH
            && let Some(oldest) = acks.pop_front()
        {
            oldest.await?;
        }
        let message = Message::numbered(2, n);
        let publish = PublishMessage::build().headers(message.headers).payload(message.payload.into());
        acks.push_back(jetstream.send_publish(format!("evt.raw.happened.v1.{}", n % 64), publish).await?);
    }
    for ack in acks {
        ack.await?;
    }
    Ok(messages as f64 / begun.elapsed().as_secs_f64())
}

/// Moves every outbox row to `outbox_sent` over two connections, as the relay does but without its fence.
pub(crate) async fn move_all(rig: &Rig) -> anyhow::Result<()> {
    try_join_all([0_i16, 1].map(|half| {
        let pool = rig.pool.clone();
        let worker = tokio::spawn(async move {
            while move_some(&pool, half).await? > 0 {}
            anyhow::Ok(())
        });
        async move { worker.await? }
    }))
    .await?;
    anyhow::ensure!(rig.is_drained().await?, "not all rows were moved");
    Ok(())
}

async fn move_some(pool: &PgPool, half: i16) -> anyhow::Result<u64> {
    let columns = "bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload, \
                   occurred_at, created_at, attempts";
    let statement = format!(
        "with first as (
             select bucket_group, seq from generate_series($1, 15, 2) g
             cross join lateral (
                 select bucket_group, seq from mesh.outbox where bucket_group = g order by seq limit $2
             ) o
         ), moved as (
             delete from mesh.outbox o using first f where o.bucket_group = f.bucket_group and o.seq = f.seq
             returning {returned}
         )
         insert into mesh.outbox_sent ({columns}, stream, stream_created, stream_sequence)
         select {columns}, 'EVT', now(), seq from moved",
        returned = columns.split(", ").map(|column| format!("o.{}", column.trim())).collect::<Vec<_>>().join(", "),
    );
    let per_group = i64::try_from(BATCH / 8)?;
    let moved = sqlx::query(sqlx::AssertSqlSafe(statement)).bind(i32::from(half)).bind(per_group).execute(pool).await?;
    Ok(moved.rows_affected())
}
