//! Collects the statistics of a run.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt;

use acceptance::checker::{Evidence, Stored};
use acceptance::shop::{Deliveries, Shop};
use anyhow::Result;
use serde_json::Value;

use crate::outcome::Tally;
use crate::schedule::{Fault, Schedule};

/// Counts process exits, and reads from the logs which fail-points were reached and which fired.
pub(super) fn of_processes(shop: &Shop, schedule: &Schedule) -> Tally {
    let deletes_consumer = schedule.events.iter().any(|event| matches!(event.what, Fault::DurableRecreated { .. }));
    let mut tally = Tally { answers: shop.answers(), ..Tally::default() };
    for replica in shop.all_replicas() {
        let ended = replica.ended();
        tally.ended += ended.len();
        let unasked = ended.iter().filter(|end| !end.asked && end.status.signal() != Some(9));
        let log = replica.log_tail(usize::MAX);
        let provoked = if deletes_consumer { starts_without_consumer(&log) } else { 0 };
        tally.crashes.extend(unasked.skip(provoked).map(|end| format!("{}: {}", replica.name(), end.status)));
        let struck = points(&log, "injecting a fault");
        tally.injected += struck.len();
        let service = replica.name().rsplit_once('-').map_or(replica.name(), |(service, _)| service);
        tally.struck.extend(struck.into_iter().map(|point| (service.to_owned(), point)));
        tally.points.extend(points(&log, "fail-point reached"));
    }
    tally
}

/// Counts the starts that ended because the consumer was missing. A service creates no consumer, so it is right to exit then.
fn starts_without_consumer(log: &str) -> usize {
    log.lines().filter(|line| line.contains(r#""message":"ending""#) && line.contains("consumer not found")).count()
}

/// The fail-point of each log line that contains this message.
fn points(log: &str, message: &str) -> Vec<String> {
    let lines = log.lines().filter(|line| line.contains(message));
    let lines = lines.filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter_map(|line| line["point"].as_str().map(str::to_owned)).collect()
}

/// Counts the orders, messages and dead letters in the evidence.
pub(super) fn of_evidence(tally: &mut Tally, evidence: &Evidence) {
    for order in evidence.orders.values() {
        let end = order.cancel_reason.as_ref().map_or(order.status.clone(), |why| format!("{}: {why}", order.status));
        *tally.orders.entry(end).or_default() += 1;
    }
    tally.dead_letters = evidence.mesh.values().map(|tables| tables.dead.len()).sum();
    of_stream(tally, &evidence.stream);
}

/// Counts the messages, and the repeats among them.
pub(super) fn of_stream(tally: &mut Tally, stream: &[Stored]) {
    let ids: BTreeSet<_> = stream.iter().filter_map(Stored::id).collect();
    tally.messages = stream.len();
    tally.repeats_in_stream = stream.iter().filter_map(Stored::id).count() - ids.len();
}

/// Counts redeliveries: how many more messages the durable consumers delivered than the stream holds for them.
pub(super) fn of_durables(tally: &mut Tally, durables: &[Deliveries]) {
    tally.redeliveries = durables.iter().map(|durable| durable.delivered.saturating_sub(durable.events) as u64).sum();
}

/// Adds up the counters of the processes that are running at the end. Those of a program on a library are in its sidecar.
pub(super) async fn of_metrics(tally: &mut Tally, shop: &Shop) -> Result<()> {
    for replica in shop.all_replicas().filter(|replica| replica.sidecar().is_none()) {
        let text = reqwest::get(format!("http://{}/metrics", replica.address().await?)).await?.text().await?;
        let sum = |name: &str| -> u64 {
            let samples = text.lines().filter_map(|line| line.rsplit_once(' '));
            let own = samples.filter(|(series, _)| series.split('{').next() == Some(name));
            own.filter_map(|(_, value)| value.parse::<u64>().ok()).sum()
        };
        tally.duplicates_absorbed += sum("inbox_duplicates_total");
        tally.republished += sum("reconcile_republished_total");
    }
    Ok(())
}
