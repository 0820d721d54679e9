//! Reports the stream's space and replicas as metrics, so that their alerts need no exporter beside NATS.

use std::time::Duration;

use protocol::nats::Usage;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::base::metrics;
use crate::nats::stream::{Stream, StreamError};

/// The interval between checks.
const EVERY: Duration = Duration::from_secs(30);

/// A forecast makes the server read old messages from its disk, so it is made less often.
const FORECAST_EVERY: Duration = Duration::from_secs(600);

/// The replicas of a busy stream always lag a little. One counts as behind beyond these limits.
const LAG_MAX: u64 = 1_000;
const SILENCE_MAX: Duration = Duration::from_secs(10);

struct LastForecast {
    at: Instant,
    capacity: Option<u64>,
}

/// Updates the gauges until `soft` is cancelled.
pub(crate) async fn watch(stream: Stream, soft: CancellationToken) {
    let mut last = None;
    soft.run_until_cancelled(async {
        loop {
            match measure(&stream, &mut last).await {
                Ok(()) => {}
                Err(error @ StreamError::Away(_)) => tracing::debug!(%error, "the stream's gauges were not updated"),
                Err(error) => tracing::warn!(%error, "the stream's gauges were not updated"),
            }
            sleep(EVERY).await;
        }
    })
    .await;
}

async fn measure(stream: &Stream, last: &mut Option<LastForecast>) -> Result<(), StreamError> {
    let info = stream.report().await?;
    metrics::stream_replicas_behind(replicas_behind(&info));
    let usage = Usage::of(&info).ok_or_else(|| StreamError::Invalid("its reply lacks the stream's size".to_owned()))?;
    let Some(used) = usage.used() else {
        // Only the disk limits this stream, and a service cannot see the disk.
        if last.take().is_some() {
            metrics::stream_used(f64::NAN);
            metrics::stream_full_in(f64::NAN);
        }
        return Ok(());
    };
    metrics::stream_used(used);
    if last.as_ref().is_none_or(|last| last.capacity != usage.capacity || last.at.elapsed() >= FORECAST_EVERY) {
        *last = Some(LastForecast { at: Instant::now(), capacity: usage.capacity });
        let forecast = usage.forecast(|request| stream.sequence_of(request)).await?;
        metrics::stream_full_in(forecast.full_in.map_or(f64::INFINITY, |time| time.as_secs_f64()));
    }
    Ok(())
}

/// Counts the declared replicas that are missing, offline or behind, in the leader's reply to `STREAM.INFO`.
fn replicas_behind(info: &Value) -> u64 {
    let keeps_up = |replica: &&Value| {
        // The server reports no silence for a replica that has never answered.
        let silence = replica["active"].as_u64().filter(|nanos| *nanos > 0).map_or(Duration::MAX, Duration::from_nanos);
        let is_close = replica["lag"].as_u64().unwrap_or(0) <= LAG_MAX && silence <= SILENCE_MAX;
        replica["offline"] != true && (replica["current"] == true || is_close)
    };
    let followers = info["cluster"]["replicas"].as_array().into_iter().flatten().filter(keeps_up).count();
    info["config"]["num_replicas"].as_u64().unwrap_or(1).saturating_sub(1 + followers as u64)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_replica_is_behind_unless_it_is_current_or_close() {
        let current = json!({ "current": true, "active": 1_000 });
        for (replicas, behind) in [
            (json!([current, current]), 0),
            (json!([current, { "current": false, "lag": 3, "active": 1_000 }]), 0),
            (json!([current, { "current": false, "lag": 50_000, "active": 1_000 }]), 1),
            (json!([current, { "current": false, "active": 60_000_000_000_u64 }]), 1),
            (json!([{ "current": false, "active": 0 }, { "current": false, "offline": true, "active": 1_000 }]), 2),
            (json!([current]), 1),
        ] {
            let info = json!({ "config": { "num_replicas": 3 }, "cluster": { "replicas": replicas } });
            assert_eq!(replicas_behind(&info), behind, "{replicas}");
        }
        assert_eq!(replicas_behind(&json!({ "config": { "num_replicas": 1 } })), 0);
    }
}
