//! Prometheus metrics. Each has one recording function, so that names and labels are defined in one place.
//!
//! Functions that services do not call are private, so that the compiler reports a metric that is no longer recorded. Values
//! go to the process's recorder and are discarded if there is none, so library code and tests may record freely.
//!
//! # Limits of single metrics
//!
//! - `key_sequence_gap_total` is a lower bound, because each process compares only what it has handled since its start. Lost events
//!   show in `reconcile_republished_total`, since a subscriber sees only some event types of a key.
//! - `inbox_id_conflicts_total` compares an 8-byte digest of key and data that ignores JSON formatting. The event becomes a dead
//!   letter. Conflicts are missed across major versions, and within the stream's duplicate window.
//! - `database_oldest_transaction_seconds` is sampled every 30 seconds, and the session is logged once it is a minute old. Without
//!   `pg_read_all_stats`, another role's transaction is timed from when it was first seen. Prepared transactions and replication slots
//!   are not checked.
//! - A process stays ready while `background_task_failing` is set. Only a panic in the task ends the process.
#![expect(clippy::disallowed_macros, reason = "the one place where metric names meet the macros")]

mod background;
mod exposition;
mod name;
mod usage;

use std::time::Duration;

use ::metrics::{counter, gauge, histogram};

pub(crate) use background::{
    background_failing, janitor_deleted, janitor_dropped, janitor_failed, reconcile_failed, reconciled, rolled_back,
};
pub use exposition::{Exposition, InstallError, install};
use name::Name;
pub use name::{Definition, Kind, definitions};

/// How the relay published an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishMethod {
    /// In an atomic batch.
    Batch,
    /// As a single message.
    Single,
}

/// The state of this process's relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RelayState {
    /// Not started, or stopped.
    Off,
    /// Waiting for events or for leases.
    Idle,
    /// Publishing.
    Publishing,
    /// Events are pending and none could be published for a while.
    Stalled,
}

impl RelayState {
    const ALL: [(Self, &'static str); 4] =
        [(Self::Off, "off"), (Self::Idle, "idle"), (Self::Publishing, "publishing"), (Self::Stalled, "stalled")];
}

/// Why a publish may end without a recorded acknowledgement.
const RELAY_FAILURES: [&str; 5] = ["lease_lost", "not_moved", "refused", "remembered", "unknown"];
/// The reasons why the janitor may fail to remove expired data.
const JANITOR_FAILURES: [&str; 4] = ["database", "held", "retention", "stream"];

/// Initializes the failure counters to 0. A series that starts with its first failure shows no increase, so no alert fires.
fn failures_declared() {
    let reasons: [(Name, &[&str]); 2] =
        [(Name::RelayFailures, &RELAY_FAILURES), (Name::JanitorFailures, &JANITOR_FAILURES)];
    for (metric, reasons) in reasons {
        for reason in reasons {
            counter!(metric, "reason" => *reason).increment(0);
        }
    }
}

fn add(metric: Name, count: u64) {
    counter!(metric).increment(count);
}

fn set(metric: Name, value: f64) {
    gauge!(metric).set(value);
}

fn observe(metric: Name, elapsed: Duration) {
    histogram!(metric).record(elapsed.as_secs_f64());
}

/// Converts a count to a gauge value. Exact below 2^53.
fn exact(count: u64) -> f64 {
    count as f64
}

/// Sets the number of pending events in the outbox, and the age of the oldest.
pub(crate) fn outbox_pending(count: u64, oldest: Duration) {
    set(Name::OutboxPending, exact(count));
    set(Name::OutboxOldestPending, oldest.as_secs_f64());
}

/// Sets the number of events whose publish retries are exhausted.
pub(crate) fn outbox_failed(count: u64) {
    set(Name::OutboxFailed, exact(count));
}

/// Records how long an event took from its insert to its acknowledgement.
pub(crate) fn publish_latency(elapsed: Duration) {
    observe(Name::PublishLatency, elapsed);
}

/// Counts acknowledged events.
pub(crate) fn relay_published(method: PublishMethod, events: u64) {
    let method = match method {
        PublishMethod::Batch => "batch",
        PublishMethod::Single => "single",
    };
    counter!(Name::RelayPublished, "method" => method).increment(events);
}

/// Counts a publish that did not end in a recorded acknowledgement.
pub(crate) fn relay_failed(reason: &'static str) {
    debug_assert!(RELAY_FAILURES.contains(&reason), "{reason} is not declared");
    counter!(Name::RelayFailures, "reason" => reason).increment(1);
}

/// Counts operational events that could not be published.
pub(crate) fn ops_events_dropped(events: u64) {
    add(Name::OpsEventsDropped, events);
}

/// Sets how many bucket groups this process publishes.
pub(crate) fn relay_leases(count: u64) {
    set(Name::RelayLeases, exact(count));
}

/// Sets what the relay is doing.
pub(crate) fn relay_state(current: RelayState) {
    for (state, label) in RelayState::ALL {
        let value = if state == current { 1.0 } else { 0.0 };
        gauge!(Name::RelayState, "state" => label).set(value);
    }
}

/// Counts a business effect that was undone (`refund`, `release`, `cancel`).
pub(crate) fn compensated(action: &'static str) {
    counter!(Name::Compensations, "action" => action).increment(1);
}

/// Sets how many flows are past their deadline.
pub fn stuck_flows(count: u64) {
    set(Name::StuckFlows, exact(count));
}

/// Initializes a subscriber's series before its first delivery.
pub(crate) fn subscriber_declared(subscriber: &'static str, verdicts: &[&'static str]) {
    counter!(Name::Duplicates, "subscriber" => subscriber).increment(0);
    counter!(Name::IdConflicts, "subscriber" => subscriber).increment(0);
    counter!(Name::SequenceGaps, "subscriber" => subscriber).increment(0);
    counter!(Name::Redriven, "subscriber" => subscriber).increment(0);
    counter!(Name::RedriveFailures, "subscriber" => subscriber).increment(0);
    drop(histogram!(Name::InboxLag, "subscriber" => subscriber));
    for verdict in verdicts {
        counter!(Name::Verdicts, "verdict" => *verdict, "subscriber" => subscriber).increment(0);
    }
}

/// Sets for how long the keys of a new subscriber have waited for a replica.
pub(crate) fn subscriber_awaited(subscriber: &'static str, since: Duration) {
    gauge!(Name::SubscriberAwaited, "subscriber" => subscriber).set(since.as_secs_f64());
}

/// Counts a delivery of an event that was already settled.
pub(crate) fn duplicate(subscriber: &'static str) {
    counter!(Name::Duplicates, "subscriber" => subscriber).increment(1);
}

/// Counts a delivery whose id was settled before with other content.
pub(crate) fn id_conflict(subscriber: &'static str) {
    counter!(Name::IdConflicts, "subscriber" => subscriber).increment(1);
}

/// Counts deliveries whose program failed after its claim. A count of 0 initializes the series.
pub(crate) fn failed_after_claim(subscriber: &'static str, count: u64) {
    counter!(Name::FailedAfterClaim, "subscriber" => subscriber).increment(count);
}

/// Records the time from an event's occurrence to its settlement.
pub(crate) fn inbox_lag(subscriber: &'static str, lag: Duration) {
    histogram!(Name::InboxLag, "subscriber" => subscriber).record(lag.as_secs_f64());
}

/// Counts a delivery by its verdict.
pub fn verdict(verdict: &'static str, subscriber: &'static str) {
    counter!(Name::Verdicts, "verdict" => verdict, "subscriber" => subscriber).increment(1);
}

/// Counts an event that was settled after a later event of its key.
pub(crate) fn sequence_gap(subscriber: &'static str) {
    counter!(Name::SequenceGaps, "subscriber" => subscriber).increment(1);
}

/// Sets how many events are pending in the stream for this service.
pub(crate) fn consumer_pending(count: u64) {
    set(Name::ConsumerPending, exact(count));
}

/// Sets how many deliveries are being handled.
pub(crate) fn consumer_in_flight(count: u64) {
    set(Name::ConsumerInFlight, exact(count));
}

/// Sets how many buckets this replica owns.
pub(crate) fn consumer_buckets(count: u64) {
    set(Name::ConsumerBuckets, exact(count));
}

/// Counts a replacement of the pull consumer.
pub(crate) fn consumer_rebuilt(reason: &'static str) {
    counter!(Name::ConsumerRebuilds, "reason" => reason).increment(1);
}

/// Sets the dead-letter counts: parked for an operator, parked for an automatic retry, and dead.
pub(crate) fn dead_letters(parked: u64, going_on: u64, dead: u64) {
    for (state, needs, n) in [("parked", "person", parked), ("parked", "nobody", going_on), ("dead", "person", dead)] {
        gauge!(Name::DeadLetters, "state" => state, "needs" => needs).set(exact(n));
    }
}

/// Counts a dead letter that was redriven and settled.
pub(crate) fn redriven(subscriber: &'static str) {
    counter!(Name::Redriven, "subscriber" => subscriber).increment(1);
}

/// Counts an execution of a dead letter that failed again. Only subscribers of this build run, so the set is bounded.
pub(crate) fn redrive_failed(subscriber: &'static str) {
    counter!(Name::RedriveFailures, "subscriber" => subscriber).increment(1);
}

/// Counts dead letters that an operator discarded.
pub(crate) fn discarded(letters: u64) {
    add(Name::Discarded, letters);
}

/// Counts events that were returned to the outbox.
pub(crate) fn outbox_retried(events: u64) {
    add(Name::OutboxRetried, events);
}

/// Counts events that the stream had lost and that were republished.
pub(crate) fn republished(events: u64) {
    add(Name::Republished, events);
}

/// Sets whether a readiness check passes.
pub(crate) fn check(name: &'static str, holds: bool) {
    gauge!(Name::ReadinessCheck, "check" => name).set(f64::from(u8::from(holds)));
}

/// Sets whether the broker answers.
pub(crate) fn broker_connected(connected: bool) {
    set(Name::BrokerConnected, f64::from(u8::from(connected)));
}

/// Sets when a certificate of the connection to NATS expires.
pub(crate) fn certificate_expiry(certificate: &'static str, at: time::OffsetDateTime) {
    let seconds = (at - time::OffsetDateTime::UNIX_EPOCH).as_seconds_f64();
    gauge!(Name::CertificateExpiry, "certificate" => certificate).set(seconds);
}

/// Sets the share of the stream's limit that is used.
pub(crate) fn stream_used(ratio: f64) {
    set(Name::StreamUsed, ratio);
}

/// Sets the forecast time until the stream is full.
pub(crate) fn stream_full_in(seconds: f64) {
    set(Name::StreamFullIn, seconds);
}

/// Sets how many of the stream's replicas are offline or behind.
pub(crate) fn stream_replicas_behind(count: u64) {
    set(Name::StreamReplicasBehind, count as f64);
}

/// Counts a reconnection to the broker.
pub(crate) fn broker_reconnected() {
    add(Name::BrokerReconnects, 1);
}

/// Counts a NATS server that was given up.
pub(crate) fn broker_unanswered() {
    add(Name::BrokerUnanswered, 1);
}

/// Records one HTTP exchange. `operation` is the method and the route's template, never a path with ids.
pub(crate) fn http_request(operation: &str, status: u16, elapsed: Duration) {
    let labels = [("operation", operation.to_owned()), ("status", status.to_string())];
    histogram!(Name::HttpRequests, &labels).record(elapsed.as_secs_f64());
}

/// Counts a request with an `Idempotency-Key` by how the key was found.
pub(crate) fn idempotent_request(operation: &'static str, outcome: &'static str) {
    counter!(Name::IdempotentRequests, "operation" => operation, "outcome" => outcome).increment(1);
}

/// Records how long a transaction waited for its connection.
pub(crate) fn pool_wait(elapsed: Duration) {
    observe(Name::PoolWait, elapsed);
}

/// Sets the size of the connection pool.
pub(crate) fn pool_connections(size: u32, idle: u32) {
    gauge!(Name::PoolConnections, "state" => "idle").set(f64::from(idle));
    gauge!(Name::PoolConnections, "state" => "used").set(f64::from(size.saturating_sub(idle)));
}

/// Sets how many dead rows the outbox has, and how old the oldest transaction is that may keep them.
pub(crate) fn outbox_dead_tuples(count: u64, oldest_transaction: Duration) {
    set(Name::DeadTuples, exact(count));
    set(Name::OldestTransaction, oldest_transaction.as_secs_f64());
}

/// Sets the `build_info` labels.
pub(crate) fn build_info(service: &'static str, build: &'static str, instance: String) {
    gauge!(Name::BuildInfo, "service" => service, "build" => build, "instance" => instance).set(1.0);
}

/// Sets the resource usage of the process.
fn process(usage: usage::Usage) {
    counter!(Name::ProcessCpu).absolute(usage.cpu_seconds);
    set(Name::ProcessMemory, exact(usage.resident_bytes));
    set(Name::ProcessFiles, exact(usage.open_files));
}

#[cfg(test)]
mod tests;
