//! Measures the most that one stream carries, on one server and on three: bare clients publish atomic batches, and consume
//! and acknowledge each message, with no database.
//!
//! The clients use atomic batches, messages of about 1 KB and `sync_interval: always`. Storing and consuming are timed apart, whereas a
//! mesh stores an event once and delivers it to each consuming service.

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, anyhow, ensure};
use async_nats::header::{HeaderMap, NATS_BATCH_COMMIT, NATS_BATCH_ID, NATS_BATCH_SEQUENCE, NATS_MESSAGE_ID};
use async_nats::jetstream::{self, consumer::pull};
use async_nats::{Client, Request};
use futures_util::StreamExt;
use sagamesh_testkit::{Nats, NatsCluster, NatsOptions};
use serde_json::{Value, json};
use tempfile::TempDir;
use uuid::Uuid;

use crate::report::{Report, Series};

/// Messages of a batch: the server's limit.
const BATCH: usize = 1_000;

/// The flags of `stream`.
#[derive(Debug, Clone, Copy, PartialEq, clap::Args)]
pub(crate) struct Size {
    /// Events that are stored and consumed in each run
    #[arg(long, default_value = "30000")]
    rows: NonZeroUsize,
}

/// Messages a second.
struct Rates {
    stored: f64,
    consumed: f64,
}

pub(crate) async fn measure(report: &mut Report, runs: usize, Size { rows }: Size) -> anyhow::Result<()> {
    let count = rows.get().next_multiple_of(BATCH);
    let declared = declaration()?;
    let mut on_one = Vec::new();
    let mut on_three = Vec::new();
    for run in 1..=runs {
        eprintln!("stream run {run} of {runs}");
        on_one.push(one_server(declared.path(), count).await?);
        on_three.push(three_servers(declared.path(), count).await?);
    }
    report.section("Stream: the ceiling of one stream, for bare clients");
    for (servers, rates) in [("one server", on_one), ("three servers", on_three)] {
        report.series(&Series::of(format!("{servers}, stored, events/s"), rates.iter().map(|run| run.stored)));
        report.series(&Series::of(format!("{servers}, consumed, events/s"), rates.iter().map(|run| run.consumed)));
    }
    Ok(())
}

/// A folder that declares the event stream, modelled on the shipped one.
fn declaration() -> anyhow::Result<TempDir> {
    let stream = json!({
        "name": sagamesh::STREAM, "subjects": ["evt.>"], "retention": "limits", "storage": "file", "discard": "new",
        "num_replicas": 1, "duplicate_window": 120_000_000_000_u64, "allow_atomic": true,
    });
    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("stream.json"), stream.to_string())?;
    std::fs::create_dir(folder.path().join("consumers"))?;
    Ok(folder)
}

async fn one_server(declared: &Path, count: usize) -> anyhow::Result<Rates> {
    let nats = Nats::start(NatsOptions::new()).await?;
    nats.apply(declared).await?;
    rates(&nats, count).await
}

/// The clients connect to the stream's leader.
async fn three_servers(declared: &Path, count: usize) -> anyhow::Result<Rates> {
    let cluster = NatsCluster::start(3, NatsOptions::new()).await?;
    cluster.apply(declared).await?;
    let leader = cluster.stream_leader(sagamesh::STREAM).await?.context("the stream has no leader")?;
    rates(cluster.node(leader), count).await
}

async fn rates(nats: &Nats, count: usize) -> anyhow::Result<Rates> {
    let client = nats.admin().await?;
    Ok(Rates { stored: store(&client, count).await?, consumed: consume(client, count).await? })
}

/// Messages a second in atomic batches, one batch at a time.
async fn store(client: &Client, count: usize) -> anyhow::Result<f64> {
    let begun = Instant::now();
    for number in 0..count {
        let subject = format!("evt.bare.happened.v1.{}", number % 64);
        let payload = vec![b'x'; 490];
        let mut headers = headers(number);
        if (number + 1).is_multiple_of(BATCH) {
            headers.insert(NATS_BATCH_COMMIT, "1");
            let answer = client.send_request(subject, Request::new().headers(headers).payload(payload.into())).await?;
            let answer: Value = serde_json::from_slice(&answer.payload)?;
            ensure!(answer["count"] == BATCH, "the batch was not stored: {answer}");
        } else {
            client.publish_with_headers(subject, headers, payload.into()).await?;
        }
    }
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}

/// Headers of the size that the relay sends.
fn headers(number: usize) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for name in 0..14 {
        headers.insert(format!("ce-attribute{name}"), "a value of about thirty bytes..");
    }
    headers.insert(NATS_MESSAGE_ID, Uuid::from_u128(number as u128).to_string());
    headers.insert(NATS_BATCH_ID, (number / BATCH).to_string());
    headers.insert(NATS_BATCH_SEQUENCE, (number % BATCH + 1).to_string());
    headers
}

/// Messages a second through one durable consumer with a service's acknowledgement window.
async fn consume(client: Client, count: usize) -> anyhow::Result<f64> {
    let stream = jetstream::new(client).get_stream(sagamesh::STREAM).await?;
    let config = pull::Config { durable_name: Some("bare".to_owned()), max_ack_pending: 1_000, ..Default::default() };
    let consumer = stream.create_consumer(config).await?;
    let mut messages = consumer.stream().max_messages_per_batch(1_000).messages().await?;
    let begun = Instant::now();
    for sequence in 1..=count as u64 {
        let message = messages.next().await.context("the consumer has ended")??;
        ensure!(message.info().is_ok_and(|info| info.stream_sequence == sequence), "message {sequence} is missing");
        message.ack().await.map_err(|error| anyhow!(error))?;
    }
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}
