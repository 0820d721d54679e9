//! Implements the textbook outbox of blog posts and many libraries: a status column, a poll every 500 ms, 100 rows `for update
//! skip locked` by age, published and marked one by one.

mod order;

use std::time::{Duration, Instant};

use anyhow::ensure;
use async_nats::jetstream;
use async_nats::jetstream::message::PublishMessage;
use sqlx::PgPool;
use uuid::Uuid;

use crate::rig::Rig;

/// The poll interval.
const POLL: Duration = Duration::from_millis(500);

/// Rows per poll.
const BATCH: i64 = 100;

/// The poller's own stream.
const STREAM: &str = "textbook";

const SCHEMA: &str = "
    create table textbook_outbox (
        id             uuid        primary key,
        aggregate_type text        not null,
        aggregate_id   text        not null,
        event_type     text        not null,
        payload        jsonb       not null,
        created_at     timestamptz not null default now(),
        published_at   timestamptz,
        retry_count    integer     not null default 0,
        status         text        not null default 'PENDING'
    );
    create index textbook_outbox_pending on textbook_outbox (status, created_at);";

/// Events per second over `time`, with a backlog that does not run out. Fails unless every event is stored once and in key order.
pub(crate) async fn rate(rig: &Rig, rows: usize, time: Duration) -> anyhow::Result<f64> {
    sqlx::raw_sql(SCHEMA).execute(&rig.pool).await?;
    // Give the rows increasing timestamps, as sequential commits would.
    sqlx::query(
        "insert into textbook_outbox (id, aggregate_type, aggregate_id, event_type, payload, created_at)
         select gen_random_uuid(), 'bench', key, 'bench.happened.v1',
                jsonb_build_object('id', key, 'number', n, 'text', repeat('x', 440)), now() + n * interval '1 microsecond'
         from generate_series(0, $1 - 1) n
         cross join lateral (select lpad(to_hex(n % 5000 + 1), 32, '0')::uuid::text as key) k",
    )
    .bind(i32::try_from(rows)?)
    .execute(&rig.pool)
    .await?;
    let subject = rig.another_stream(STREAM).await?;
    let jetstream = jetstream::new(rig.nats.admin().await?);
    let mut ticks = tokio::time::interval(POLL);
    let begun = Instant::now();
    let mut published = 0;
    while begun.elapsed() < time && published < rows {
        ticks.tick().await;
        published += poll(&rig.pool, &jetstream, &subject).await?;
    }
    let rate = published as f64 / begun.elapsed().as_secs_f64();
    // The stream must hold exactly the oldest `published` events.
    let reordered = order::reordered(rig, STREAM, published).await?;
    ensure!(reordered == 0, "one poller stored {reordered} events after later ones of their keys");
    Ok(rate)
}

async fn poll(pool: &PgPool, jetstream: &jetstream::Context, subject: &str) -> anyhow::Result<usize> {
    let mut tx = pool.begin().await?;
    let rows: Vec<(Uuid, serde_json::Value)> = sqlx::query_as(
        "select id, payload from textbook_outbox
         where status = 'PENDING' order by created_at limit $1 for update skip locked",
    )
    .bind(BATCH)
    .fetch_all(&mut *tx)
    .await?;
    for (id, payload) in &rows {
        let body = serde_json::to_vec(payload)?;
        let message = PublishMessage::build().message_id(id.to_string()).payload(body.into());
        jetstream.send_publish(subject.to_owned(), message).await?.await?;
        sqlx::query("update textbook_outbox set status = 'PUBLISHED', published_at = now() where id = $1")
            .bind(id)
            .execute(&mut *tx)
            .await?;
    }
    tx.commit().await?;
    Ok(rows.len())
}
