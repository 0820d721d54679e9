//! Writes a history into the stream and the three databases. Each service has a third of its events, and all of its flows.

use std::sync::Arc;

use anyhow::ensure;
use async_nats::{HeaderMap, jetstream};
use futures_util::future::try_join_all;
use serde_json::Value;

use super::Age;
use crate::aged_flows::history::History;
use crate::sagas::databases::{BUSINESS, Databases};

/// The most messages that the server takes as one atomic batch, which it syncs only a few times.
const BATCH: usize = 1_000;

/// Returns the number of messages in the stream.
pub(in crate::sagas) async fn fill(
    age: Age,
    stream: &jetstream::Context,
    databases: &Databases,
) -> anyhow::Result<usize> {
    let history = Arc::new(History::new(age.events_in_stream, age.days));
    // The server drops a batch that pauses, so the messages must not share a task with the rows.
    let published = tokio::spawn(messages(Arc::clone(&history), stream.client()));
    let rows = (0..BUSINESS.len()).map(|service| rows(&history, service, stream, databases));
    try_join_all(rows).await?;
    published.await??;
    // The fill's writes must not count against the measurement.
    databases.server.execute("checkpoint").await?;
    Ok(history.events.len() - history.expired)
}

async fn messages(history: Arc<History>, client: async_nats::Client) -> anyhow::Result<()> {
    for (batch, events) in history.events[history.expired..].chunks(BATCH).enumerate() {
        for (position, (_, flow, number)) in (1..).zip(events) {
            let message = history.flows[*flow].message(*number)?;
            let mut headers = HeaderMap::new();
            message.headers.into_iter().for_each(|(name, value)| headers.insert(name, value));
            headers.insert(envelope::headers::NATS_MSG_ID, history.flows[*flow].event_id(*number).to_string());
            headers.insert("Nats-Batch-Id", batch.to_string());
            headers.insert("Nats-Batch-Sequence", usize::to_string(&position));
            if position < events.len() {
                client.publish_with_headers(message.subject, headers, message.body.into()).await?;
                continue;
            }
            headers.insert("Nats-Batch-Commit", "1");
            let commit = async_nats::Request::new().headers(headers).payload(message.body.into()).timeout(None);
            let ack: Value = serde_json::from_slice(&client.send_request(message.subject, commit).await?.payload)?;
            ensure!(ack["error"].is_null(), "the stream refused the history: {ack}");
        }
    }
    Ok(())
}

async fn rows(
    history: &History,
    service: usize,
    stream: &jetstream::Context,
    databases: &Databases,
) -> anyhow::Result<()> {
    let mut database = databases.connect(BUSINESS[service]).await?;
    let events = || history.events.iter().enumerate().skip(service).step_by(BUSINESS.len());
    sqlx::query(
        "create temporary table past_event as
         select *, $5::timestamptz as stream_created from unnest($1, $2, $3, $4) as event (sequence, id, flow, at)",
    )
    .bind(Vec::from_iter(events().map(|(index, _)| index as i64 + 1 - history.expired as i64)))
    .bind(Vec::from_iter(events().map(|(_, (_, flow, number))| history.flows[*flow].event_id(*number))))
    .bind(Vec::from_iter(events().map(|(_, (_, flow, _))| history.flows[*flow].id)))
    .bind(Vec::from_iter(events().map(|(_, (time, ..))| time.as_offset())))
    .bind(stream.get_stream(sagamesh::STREAM).await?.cached_info().created)
    .execute(&mut database)
    .await?;
    let flows = || history.flows.iter();
    sqlx::query(
        "create temporary table past_flow as select * from unnest($1, $2, $3, $4) as flow (id, rests, began, next_at)",
    )
    .bind(Vec::from_iter(flows().map(|flow| flow.id)))
    .bind(Vec::from_iter(flows().map(|flow| flow.is_subscription)))
    .bind(Vec::from_iter(flows().map(|flow| flow.time(0).as_offset())))
    .bind(Vec::from_iter(flows().map(|flow| flow.time(flow.events).as_offset())))
    .execute(&mut database)
    .await?;
    // Each statement commits on its own, because one transaction could not lock the partitions of 400 days.
    for statement in include_str!("fill.sql").split(";\n\n") {
        sqlx::raw_sql(statement).execute(&mut database).await?;
    }
    Ok(())
}
