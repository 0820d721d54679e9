//! Measures a rebuild against the consumer that first built the same read model from the same stream.

use std::time::{Duration, Instant};

use anyhow::ensure;
use async_nats::jetstream::consumer::PullConsumer;
use clap::Args;
use mesh::prelude::*;
use serde_json::{Value, json};

use crate::consume::service;
use crate::event::Happened;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};

const POLL: Duration = Duration::from_millis(50);

/// The size of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
#[group(id = "rebuild-size")]
pub(crate) struct Size {
    /// Events in the stream
    #[arg(long, default_value_t = 1_000_000)]
    events: usize,
}

#[subscriber("tally", publishes![], reset = clear)]
async fn tally(tx: &mut Tx, event: Happened) -> Result<Handled, Failure> {
    let count =
        "insert into tally as t (id, events) values ($1, 1) on conflict (id) do update set events = t.events + 1";
    sqlx::query(count).bind(event.id).execute(&mut **tx).await?;
    Ok(Handled::Effect)
}

async fn clear(tx: &mut Tx) -> Result<(), Failure> {
    sqlx::query("truncate tally").execute(&mut **tx).await?;
    Ok(())
}

impl Size {
    pub(crate) async fn measure(self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        let rig = Rig::start(Sync::Always).await?;
        sqlx::raw_sql("create table tally (id uuid primary key, events bigint not null)").execute(&rig.pool).await?;
        prepare_stream(&rig, self.events).await?;
        let (mut consumed, mut rebuilt) = (Series::new("consumer, events/s"), Series::new("rebuild, events/s"));
        for run in 1..=runs {
            eprintln!("rebuild run {run} of {runs}");
            let mut durable = rig.durable("bench").await?;
            sqlx::raw_sql("truncate tally, mesh.inbox").execute(&rig.pool).await?;
            rig.checkpoint().await?;
            let running = rig.consumer(service().subscribe(Tally)).await?;
            consumed.push(self.checked_rate(&rig, until_consumed(&mut durable).await?).await?);
            // Only a rebuild that resets the table and applies everything restores the sum.
            sqlx::raw_sql("update tally set events = -1").execute(&rig.pool).await?;
            rig.checkpoint().await?;
            rebuilt.push(self.checked_rate(&rig, rebuild(&rig, run).await?).await?);
            running.stop().await?;
        }
        report.section(&format!("Rebuild: one subscriber from {} events", self.events));
        report.ratio("rebuild / consumer", &rebuilt, &consumed, Goal::AtLeast(0.8));
        report.series(&consumed);
        report.series(&rebuilt);
        Ok(())
    }

    /// Events per second, if each was counted once.
    async fn checked_rate(self, rig: &Rig, took: Duration) -> anyhow::Result<f64> {
        let sum: i64 =
            sqlx::query_scalar("select coalesce(sum(events), 0)::bigint from tally").fetch_one(&rig.pool).await?;
        ensure!(usize::try_from(sum) == Ok(self.events), "{} events were counted as {sum}", self.events);
        Ok(self.events as f64 / took.as_secs_f64())
    }
}

/// The time from the request for a rebuild to its end.
async fn rebuild(rig: &Rig, run: usize) -> anyhow::Result<Duration> {
    let client = rig.nats.admin().await?;
    let ask = async |endpoint: &str, request: Value| {
        let reply = client.request(format!("mesh.ctl.bench.rebuild.{endpoint}"), request.to_string().into()).await?;
        ensure!(reply.headers.is_none(), "{:?}", reply.headers);
        let progress: Value = serde_json::from_slice(&reply.payload)?;
        ensure!(progress["error"].is_null(), "{progress}");
        Ok(progress)
    };
    let begun = Instant::now();
    ask("start", json!({ "subscriber": "tally", "run": run, "who": "bench", "reason": "a benchmark" })).await?;
    while ask("show", json!({ "subscriber": "tally" })).await?["state"] != "finished" {
        tokio::time::sleep(POLL).await;
    }
    Ok(begun.elapsed())
}

/// Publishes events to the stream.
pub(crate) async fn prepare_stream(rig: &Rig, events: usize) -> anyhow::Result<()> {
    rig.fill(events).await?;
    let relay = rig.relay().await?;
    while !rig.is_drained().await? {
        tokio::time::sleep(POLL).await;
    }
    relay.stop().await
}

/// The time until everything is acknowledged.
pub(crate) async fn until_consumed(durable: &mut PullConsumer) -> anyhow::Result<Duration> {
    let begun = Instant::now();
    while durable.info().await.map(|info| info.num_pending > 0 || info.num_ack_pending > 0)? {
        tokio::time::sleep(POLL).await;
    }
    Ok(begun.elapsed())
}
