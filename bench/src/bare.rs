//! A hand-written consumer that serves as the upper bound for the runtime on the same servers and cores. It handles whole
//! batches with one statement per table, and omits per-key order, attempts, dead letters, derived ids and headers on new
//! events. It shows whether a goal is within the machine's reach.

use std::time::{Duration, Instant};

use anyhow::Context;
use async_nats::jetstream;
use async_nats::jetstream::AckKind;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use sqlx::PgPool;
use uuid::Uuid;

use crate::event::Happened;
use crate::rig::Rig;

/// Messages per transaction, chosen so that all workers together stay below the consumer's `max_ack_pending`.
const BATCH_SIZE: usize = 240;

/// Concurrent transactions: more than there are cores, so that no core idles during a commit.
const WORKERS: usize = 4;

/// How long a pull request waits for a full batch. It must never expire, because an expired request can leave messages behind.
const PULL_EXPIRY: Duration = Duration::from_secs(20);

/// Returns the number of messages consumed and the rate per second.
pub(crate) async fn rate(rig: &Rig, rows: usize) -> anyhow::Result<(usize, f64)> {
    let consumer = rig.durable("bare").await?;
    let begun = Instant::now();
    try_join_all((0..WORKERS).map(|_| {
        let (consumer, pool) = (consumer.clone(), rig.pool.clone());
        // One task per worker, so that both cores are used.
        let worker = tokio::spawn(async move { work(&consumer, &pool, rows / WORKERS).await });
        async move { worker.await? }
    }))
    .await?;
    let messages = rows / WORKERS * WORKERS;
    Ok((messages, messages as f64 / begun.elapsed().as_secs_f64()))
}

async fn work(consumer: &jetstream::consumer::PullConsumer, pool: &PgPool, rows: usize) -> anyhow::Result<()> {
    let mut left = rows;
    while left > 0 {
        let mut messages = consumer.batch().max_messages(left.min(BATCH_SIZE)).expires(PULL_EXPIRY).messages().await?;
        let mut set = Vec::with_capacity(BATCH_SIZE);
        while let Some(message) = messages.next().await {
            set.push(message.map_err(anyhow::Error::from_boxed)?);
        }
        if !set.is_empty() {
            commit(pool, &set).await?;
        }
        for message in &set {
            message.ack_with(AckKind::Ack).await.map_err(anyhow::Error::from_boxed)?;
        }
        left -= set.len();
    }
    Ok(())
}

async fn commit(pool: &PgPool, set: &[jetstream::Message]) -> anyhow::Result<()> {
    let mut events = Vec::with_capacity(set.len());
    let mut accounts = Vec::with_capacity(set.len());
    let mut payloads = Vec::with_capacity(set.len());
    for message in set {
        let headers = message.headers.as_ref().context("a message without headers")?;
        events.push(headers.get("ce-id").context("no ce-id")?.as_str().parse::<Uuid>()?);
        accounts.push(serde_json::from_slice::<Happened>(&message.payload)?.id);
        payloads.push(message.payload.to_vec());
    }
    let mut tx = pool.begin().await?;
    sqlx::query("insert into bare_inbox (event_id) select unnest($1::uuid[]) on conflict do nothing")
        .bind(&events)
        .execute(&mut *tx)
        .await?;
    sqlx::query("update account set balance = balance + 1 where id = any ($1)")
        .bind(&accounts)
        .execute(&mut *tx)
        .await?;
    sqlx::query("insert into bare_facts (id, payload) select * from unnest($1::uuid[], $2::bytea[])")
        .bind(&events)
        .bind(&payloads)
        .execute(&mut *tx)
        .await?;
    tx.commit().await?;
    Ok(())
}
