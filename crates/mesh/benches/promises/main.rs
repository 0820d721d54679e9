//! Measures the times that the manual promises, on real servers and with the real leases and timeouts: `cargo xtask promises`.
//!
//! A busy machine misses any bound on elapsed time, so the tests assert none. This benchmark measures one promise at a time, and
//! fails if one is missed.

#![expect(clippy::unwrap_used, reason = "a scenario that goes wrong has no time to report")]
#![expect(clippy::panic, reason = "the fixtures have a handler that panics")]

#[path = "../../tests/runtime/crash.rs"]
#[expect(dead_code, reason = "the tests use more of this fixture")]
mod crash;
#[path = "../../tests/runtime/probe.rs"]
#[expect(dead_code, reason = "the tests use more of this fixture")]
mod probe;
#[path = "../../tests/runtime/world.rs"]
#[expect(dead_code, reason = "the tests use more of this fixture")]
mod world;

mod outages;
mod publishing;
mod replicas;

use std::ops::Range;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use probe::{Opened, opened};

/// A promise, its limit in seconds, and the scenario that measures it.
type Promise = (&'static str, u64, fn() -> LocalBoxFuture<'static, Duration>);

const PROMISES: &[Promise] = &[
    ("a crashed relay's keys are taken over", 10, || Box::pin(replicas::takeover())),
    ("a restarted service handles its first event", 5, || Box::pin(replicas::restart())),
    ("a cut-off replica's work is taken over", 30, || Box::pin(replicas::partition())),
    ("a late commit is published", 1, || Box::pin(publishing::late_commit())),
    ("an event is published beside idle transactions", 1, || Box::pin(publishing::beside_idle_transactions())),
    ("other keys are published behind a forbidden event", 3, || Box::pin(publishing::behind_a_forbidden_event())),
    ("a scheduled event is published after its time", 1, || Box::pin(publishing::scheduled())),
    ("after NATS returns, the whole backlog is published", 2, || Box::pin(outages::nats_returns())),
    ("a silent NATS connection is replaced", 16, || Box::pin(outages::nats_falls_silent())),
    ("a service stops while NATS is down", 8, || Box::pin(outages::stop_without_nats())),
    ("after the database returns, a service commits", 5, || Box::pin(outages::database_returns())),
    ("work resumes after database connections fall silent", 30, || Box::pin(outages::database_falls_silent())),
    ("a service stops while its database is down", 12, || Box::pin(outages::stop_without_database())),
];

#[tokio::main]
async fn main() -> ExitCode {
    println!("| promise | limit | measured |\n|---|--:|--:|");
    let mut missed = 0;
    for (promise, seconds, measure) in PROMISES {
        let took = measure().await;
        let is_missed = took > Duration::from_secs(*seconds);
        let verdict = if is_missed { ", missed" } else { "" };
        println!("| {promise} | {seconds} s | {:.2} s{verdict} |", took.as_secs_f64());
        missed += usize::from(is_missed);
    }
    if missed > 0 {
        eprintln!("{missed} of {} promised times were missed; the benchmark needs an idle machine", PROMISES.len());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Numbered events, spread over a hundred keys so that every bucket group has some.
fn events(numbers: Range<u32>) -> Vec<Opened> {
    numbers.map(|n| opened(u128::from(n % 100) + 1, n)).collect()
}
