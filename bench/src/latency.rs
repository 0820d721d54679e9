//! Measures the latency from the return of COMMIT to the arrival at a stream reader, at 200 events per second on an
//! otherwise idle service. The figure includes delivery to the reader, so the event is stored slightly earlier.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use async_nats::jetstream;
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, pull};
use envelope::Event;
use futures_util::StreamExt;
use hdrhistogram::Histogram;
use uuid::Uuid;

use crate::event::Happened;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};
use crate::verify;

/// Events per second.
const RATE: u32 = 200;

/// Unmeasured events: one second, in which the relay takes its leases and prepares its statements.
const WARM_UP: usize = 200;

/// Events per run, including the warm-up: eleven seconds.
const EVENTS: usize = WARM_UP + 2_000;

/// Measures both durability settings.
pub(crate) async fn commit_to_stored(report: &mut Report, runs: usize) -> anyhow::Result<()> {
    for (sync, p50_goal, p99_goal) in [(Sync::Always, 3.0, 15.0), (Sync::Default, 2.0, 8.0)] {
        let mut p50 = Series::new("p50, ms");
        let mut p99 = Series::new("p99, ms");
        for run in 0..=runs {
            eprintln!("Latency with {} run {run} of {runs}", sync.label());
            let histogram = measure(&Rig::start(sync).await?).await?;
            if run > 0 {
                p50.push(histogram.value_at_quantile(0.5) as f64 / 1_000.0);
                p99.push(histogram.value_at_quantile(0.99) as f64 / 1_000.0);
            }
        }
        report.section(&format!("Latency with {}: commit to stored at {RATE} events/s", sync.label()));
        report.value(&p50, Goal::Under(p50_goal));
        report.value(&p99, Goal::Under(p99_goal));
    }
    Ok(())
}

async fn measure(rig: &Rig) -> anyhow::Result<Histogram<u64>> {
    let service = rig.service().await?;
    let reader = tokio::spawn(arrivals(rig.nats.admin().await?));
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / RATE);
    let mut committed = HashMap::new();
    for n in 0..EVENTS {
        ticks.tick().await;
        let event = Happened { id: Uuid::from_u128(n as u128 + 1), ..Happened::numbered(n) };
        service.publish(std::slice::from_ref(&event)).await?;
        let now = Instant::now();
        if n >= WARM_UP {
            committed.insert(event.key(), now);
        }
    }
    let arrived = reader.await??;
    let mut histogram = Histogram::<u64>::new(3)?;
    for (key, at) in &committed {
        let arrival = arrived.get(key).ok_or_else(|| anyhow::anyhow!("the event of {key} did not arrive"))?;
        // An event can arrive before the writer has read the clock after its commit.
        histogram.record(u64::try_from(arrival.saturating_duration_since(*at).as_micros())?.max(1))?;
    }
    service.stop().await?;
    verify::nothing_lost_or_reordered(rig, EVENTS).await?;
    Ok(histogram)
}

/// The time at which each key's event reached the reader.
async fn arrivals(client: async_nats::Client) -> anyhow::Result<HashMap<String, Instant>> {
    let stream = jetstream::new(client).get_stream(mesh::STREAM).await?;
    let config =
        pull::Config { ack_policy: AckPolicy::None, deliver_policy: DeliverPolicy::All, ..pull::Config::default() };
    let consumer = stream.create_consumer(config).await?;
    let mut messages = consumer.messages().await?;
    let mut arrived = HashMap::new();
    while arrived.len() < EVENTS {
        let Some(message) = messages.next().await else { break };
        let (message, now) = (message?, Instant::now());
        let key = message.headers.as_ref().and_then(|headers| headers.get("ce-partitionkey").cloned());
        arrived.entry(key.map(|key| key.to_string()).unwrap_or_default()).or_insert(now);
    }
    Ok(arrived)
}
