//! Measures the most that one stream carries, on one server and on three: bare clients publish atomic batches, and consume
//! and acknowledge each message, with no database.
//!
//! The clients use atomic batches, messages of about 1 KB and `sync_interval: always`. Storing and consuming are timed apart, whereas a
//! mesh stores an event once and delivers it to each consuming service.

use std::time::Instant;

use anyhow::{Context, anyhow, ensure};
use async_nats::jetstream::{self, consumer::pull};
use futures_util::StreamExt;

use crate::broker::Copies;
use crate::raw;
use crate::report::{Report, Series};
use crate::rig::{Rig, Sync};

pub(crate) async fn of_one_stream(report: &mut Report, runs: usize, rows: usize) -> anyhow::Result<()> {
    let messages = rows.next_multiple_of(raw::BATCH);
    report.section("Stream: the ceiling of one stream, for bare clients");
    for (copies, servers) in [(Copies::One, "one server"), (Copies::Three, "three servers")] {
        let [mut stored, mut consumed] =
            ["stored", "consumed"].map(|it| Series::new(format!("{servers}, {it}, events/s")));
        for run in 1..=runs {
            eprintln!("stream: run {run} of {runs}, {servers}");
            let rig = Rig::with(copies, Sync::Always).await?;
            stored.push(raw::batched(&rig, messages).await?);
            consumed.push(consume(&rig, messages).await?);
        }
        [stored, consumed].iter().for_each(|series| report.series(series));
    }
    Ok(())
}

/// Messages a second through one durable consumer with a service's acknowledgement window.
async fn consume(rig: &Rig, count: usize) -> anyhow::Result<f64> {
    let stream = jetstream::new(rig.nats.admin().await?).get_stream(mesh::STREAM).await?;
    let config = pull::Config { durable_name: Some("bare".to_owned()), max_ack_pending: 1_000, ..Default::default() };
    let consumer = stream.create_consumer(config).await?;
    let (mut messages, begun) = (consumer.stream().max_messages_per_batch(1_000).messages().await?, Instant::now());
    for sequence in 1..=count as u64 {
        let message = messages.next().await.context("the consumer has ended")??;
        ensure!(message.info().is_ok_and(|info| info.stream_sequence == sequence), "message {sequence} is missing");
        message.ack().await.map_err(|error| anyhow!(error))?;
    }
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}
