//! Writes a history as the messages and rows that the service and the observer would have left.

use anyhow::ensure;
use async_nats::{HeaderMap, jetstream};
use envelope::RawMessage;
use serde_json::{Value, json};
use sqlx::PgPool;

use super::Samples;
use crate::aged_flows::history::{Flow, History};

const STREAM_CONFIG: &str = include_str!("../../../../nats/stream.json");
const ROWS_AT_ONCE: usize = 2_000;

fn column<'a, R, T>(rows: &'a [R], value: impl Fn(&'a R) -> T) -> Vec<T> {
    rows.iter().map(value).collect()
}

fn header_lines(message: &RawMessage) -> String {
    column(&message.headers, |(name, value)| format!("{name}: {value}")).join("\n")
}

/// Gives the observer all events, and the stream those that have not expired.
pub(super) async fn events(history: &History, nats: &jetstream::Context, read_model: &PgPool) -> anyhow::Result<()> {
    // A purge moves the stream's first sequence. `streams apply` forbids purges again.
    let mut config: Value = serde_json::from_str(STREAM_CONFIG)?;
    config["deny_purge"] = false.into();
    for (action, request) in [("CREATE", config), ("PURGE", json!({ "seq": history.expired + 1 }))] {
        let reply: Value = nats.request(format!("STREAM.{action}.{}", sagamesh::STREAM), &request).await?;
        ensure!(reply["error"].is_null(), "cannot prepare the stream: {reply}");
    }
    for (done, events) in (0..).step_by(ROWS_AT_ONCE).zip(history.events.chunks(ROWS_AT_ONCE)) {
        let messages = events.iter().map(|(_, flow, number)| history.flows[*flow].message(*number));
        let messages = messages.collect::<anyhow::Result<Vec<_>>>()?;
        let insert = sqlx::query(
            "insert into observer.event (flow_id, stream_sequence, event_id, stored_at, headers, body)
             select flow_id, $1 + number, event_id, stored_at, headers, body
             from unnest($2, $3, $4, $5, $6) with ordinality as new (flow_id, event_id, stored_at, headers, body, number)",
        )
        .bind(i64::try_from(done)?)
        .bind(column(events, |(_, flow, _)| history.flows[*flow].id))
        .bind(column(events, |(_, flow, number)| history.flows[*flow].event_id(*number)))
        .bind(column(events, |(time, ..)| time.as_offset()))
        .bind(column(&messages, |message| header_lines(message).into_bytes()))
        .bind(column(&messages, |message| message.body.clone()));
        let in_stream = messages.into_iter().skip(history.expired.saturating_sub(done));
        let (inserted, published) = tokio::join!(insert.execute(read_model), publish(nats, in_stream));
        inserted?;
        published?;
    }
    let last = nats.get_stream(sagamesh::STREAM).await?.get_raw_message(history.events.len() as u64).await?;
    let checkpoint = sqlx::query("update observer.checkpoint set stream_sequence = $1, stored_at_ns = $2");
    let stored_at_ns = i64::try_from(last.time.unix_timestamp_nanos())?;
    checkpoint.bind(i64::try_from(last.sequence)?).bind(stored_at_ns).execute(read_model).await?;
    Ok(())
}

async fn publish(nats: &jetstream::Context, messages: impl Iterator<Item = RawMessage>) -> anyhow::Result<()> {
    let mut acks = Vec::new();
    for message in messages {
        let mut headers = HeaderMap::new();
        message.headers.into_iter().for_each(|(name, value)| headers.insert(name, value));
        acks.push(nats.publish_with_headers(message.subject, headers, message.body.into()).await?);
    }
    for ack in acks {
        ack.await?;
    }
    Ok(())
}

/// Records each subscription's last delivery, and schedules its next renewal. None falls due within the hour.
pub(super) async fn service(history: &History, database: &PgPool) -> anyhow::Result<()> {
    let subscriptions = Vec::from_iter(history.flows.iter().filter(|flow| flow.is_subscription));
    for flows in subscriptions.chunks(ROWS_AT_ONCE) {
        let messages = flows.iter().map(|flow| flow.message(flow.events)).collect::<anyhow::Result<Vec<_>>>()?;
        sqlx::query(
            "with new (flow_id, cause_id, subscriber, due_at, event_id, subject, headers, body) as (
                 select * from unnest($1, $2, $3, $4, $5, $6, $7, $8)
             ), handled as (insert into mesh.inbox (event_id, subscriber) select cause_id, subscriber from new)
             insert into mesh.scheduled (
                 due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads
             )
             select due_at + interval '1 hour', 'bench.renewal_due', flow_id::text, flow_id, cause_id, subscriber,
                    array[event_id], array[subject], array['bench.renewal_due.v1'], array[headers], array[body]
             from new",
        )
        .bind(column(flows, |flow| flow.id))
        .bind(column(flows, |flow| flow.event_id(flow.events - 1)))
        .bind(column(flows, |flow| Flow::subscriber(flow.events - 1)))
        .bind(column(flows, |flow| flow.time(flow.events).as_offset()))
        .bind(column(flows, |flow| flow.event_id(flow.events)))
        .bind(column(&messages, |message| message.subject.clone()))
        .bind(column(&messages, header_lines))
        .bind(column(&messages, |message| message.body.clone()))
        .execute(database)
        .await?;
    }
    sqlx::query("analyze mesh.scheduled, mesh.inbox").execute(database).await?;
    Ok(())
}

/// Gives each flow the observer's row of its sample.
pub(super) async fn flows(history: &History, samples: &Samples, read_model: &PgPool) -> anyhow::Result<()> {
    let sample_of = |flow: &Flow| match (flow.is_subscription, flow.events) {
        (true, 1) => samples.new,
        (true, _) => samples.renewed,
        (false, _) => samples.purchase,
    };
    // The lock keeps the observer from changing the samples or the counts meanwhile.
    let mut transaction = read_model.begin().await?;
    sqlx::query("select from observer.checkpoint for update").execute(&mut *transaction).await?;
    for flows in history.flows.chunks(ROWS_AT_ONCE) {
        sqlx::query(
            "with samples as materialized (select * from observer.flow where flow_id = any ($7)),
             added as (
                 insert into observer.flow (
                     flow_id, category, started_at, duration_ms, last_sequence, event_count, explain_at, key, last_event, waiting_for
                 )
                 select new.flow_id, s.category, new.started_at, new.duration_ms, new.last_sequence, new.events,
                        s.explain_at + random() * interval '5 minutes', new.flow_id::text, s.last_event, s.waiting_for
                 from unnest($1, $2, $3, $4, $5, $6) as new (flow_id, sample, started_at, duration_ms, last_sequence, events)
                 join samples s on s.flow_id = new.sample
                 returning category
             )
             update observer.category set flows = flows + (select count(*) from added where category = id)",
        )
        .persistent(false)
        .bind(column(flows, |flow| flow.id))
        .bind(column(flows, sample_of))
        .bind(column(flows, |flow| flow.time(0).as_offset()))
        .bind(column(flows, |flow| flow.time(flow.events - 1).unix_millis() - flow.time(0).unix_millis()))
        .bind(column(flows, |flow| flow.last_sequence))
        .bind(column(flows, |flow| i64::from(flow.events)))
        .bind([samples.new, samples.renewed, samples.purchase])
        .execute(&mut *transaction)
        .await?;
    }
    transaction.commit().await?;
    sqlx::query("analyze observer.event, observer.flow").execute(read_model).await?;
    Ok(())
}
