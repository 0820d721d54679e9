//! Warns before the stream is full, because every flow then stops.

use std::time::Duration;

use anyhow::Context;
use client::broker::Broker;
use deploy::retention::Behind;
use protocol::nats::{Forecast, Usage};
use serde_json::{Value, json};

use super::{Check, Finding, retention};

/// The same thresholds as in the alert `MeshStreamFilling`.
const WARN_AHEAD: Duration = Duration::from_secs(7 * 86_400);
const WARN_USED: f64 = 0.9;
const REMEDY: &str = "give it more space, or keep events for fewer days (docs/runbooks/README.md#meshstreamfilling)";

/// `varz` is the monitoring endpoint's reply. Only it shows the server's own limit, which ends a stream that has none.
/// `kept_for` are the consumers for which the stream keeps events longer than declared.
pub(super) async fn check(
    broker: &Broker,
    stream: &str,
    kept_for: &[Behind],
    varz: impl Future<Output = Option<Value>>,
) -> Check {
    let name = format!("space of {stream}");
    let mut check = match measure(broker, stream, varz).await {
        Ok((usage, forecast)) => judge(name, &usage, forecast),
        Err(error) => Check::skipped(Finding::SpaceUnknown, name, format!("cannot be forecast: {error:#}")),
    };
    for behind in kept_for {
        check.detail = format!("{}; nothing expires while {behind}: {}", check.detail, retention::remedy(behind));
    }
    check
}

async fn measure(
    broker: &Broker,
    stream: &str,
    varz: impl Future<Output = Option<Value>>,
) -> anyhow::Result<(Usage, Forecast)> {
    let info = broker.api(&format!("STREAM.INFO.{stream}"), &json!({})).await?;
    let mut usage = Usage::of(&info).context("the server does not report the stream's size")?;
    if usage.capacity.is_none() {
        usage.capacity = varz.await.as_ref().and_then(free_on_server).map(|free| usage.bytes + free);
    }
    let sequence_of = |request: Value| async move {
        match broker.api(&format!("STREAM.MSG.GET.{stream}"), &request).await {
            Err(error) if error.is_no_message() => Ok(None),
            reply => reply.map(|reply| reply["message"]["seq"].as_u64()),
        }
    };
    Ok((usage, usage.forecast(sequence_of).await?))
}

fn free_on_server(varz: &Value) -> Option<u64> {
    let jetstream = &varz["jetstream"];
    Some(jetstream["config"]["max_storage"].as_u64()?.saturating_sub(jetstream["stats"]["storage"].as_u64()?))
}

fn judge(name: String, usage: &Usage, Forecast { bytes_per_day, full_in }: Forecast) -> Check {
    let stored = size(usage.bytes as f64);
    let rate = size(bytes_per_day);
    let (Some(capacity), Some(used)) = (usage.capacity, usage.used()) else {
        let detail =
            format!("{stored}, with {rate} arriving a day; it has no max_bytes, and the server's limit is not known");
        let remedy = "set max_bytes below the size of the volume, or name the monitoring endpoint with --monitor-url";
        return Check::skipped(Finding::SpaceUnknown, name, detail).with_remedy(remedy);
    };
    let outlook = match full_in {
        _ if usage.is_full() => "it is full, so events wait in the outboxes".to_owned(),
        Some(time) => format!("at the present rate it is full in {}", roughly(time)),
        None if usage.is_new() => "it is less than an hour old, which is too new for a forecast".to_owned(),
        None => "at the present rate it does not fill".to_owned(),
    };
    let percent = (used * 100.0).floor();
    let detail = format!("{stored} of {} ({percent} %), with {rate} arriving a day; {outlook}", size(capacity as f64));
    if usage.is_full() {
        Check::failed(Finding::StreamFull, name, detail, REMEDY)
    } else if used > WARN_USED || full_in.is_some_and(|time| time < WARN_AHEAD) {
        Check::warning(Finding::StreamFilling, name, detail, REMEDY)
    } else {
        Check::ok(name, detail)
    }
}

fn size(bytes: f64) -> String {
    match bytes / 1024.0 {
        kib @ ..1024.0 => format!("{kib:.0} KiB"),
        kib @ ..1_048_576.0 => format!("{:.1} MiB", kib / 1024.0),
        kib => format!("{:.1} GiB", kib / 1_048_576.0),
    }
}

fn roughly(time: Duration) -> String {
    match time.as_secs() / 3_600 {
        0..2 => "less than two hours".to_owned(),
        hours @ 2..48 => format!("{hours} hours"),
        hours => format!("{} days", hours / 24),
    }
}
