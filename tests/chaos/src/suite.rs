//! Runs many schedules concurrently, and minimises those that fail.

use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use crate::driver::{self, Bench, Versions};
use crate::minimise;
use crate::outcome::{Outcome, Smallest, Verdict};
use crate::report;
use crate::schedule::Schedule;

/// How often the minimiser tries a candidate, because real processes do not fail every time.
const TRIES: u32 = 3;

/// The options for running a list of schedules.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// Whether to look for the smallest list of faults that still fails.
    pub(crate) minimise: bool,
    /// The time after which no new run starts.
    pub(crate) until: Option<Instant>,
    /// The number of concurrent shops.
    pub(crate) jobs: usize,
    /// Each schedule runs once on each of these.
    pub(crate) versions: Vec<Versions>,
}

/// Runs the schedules, starting them in order.
pub(crate) async fn run(bench: &Bench, schedules: impl Iterator<Item = Schedule>, plan: &Plan) -> Vec<Outcome> {
    let benches: Vec<Bench> =
        plan.versions.iter().map(|versions| Bench { versions: versions.clone(), ..bench.clone() }).collect();
    let runs = schedules.flat_map(|schedule| benches.iter().map(move |bench| (bench, schedule.clone())));
    let begun = runs.take_while(|_| plan.until.is_none_or(|until| Instant::now() < until));
    let outcomes = stream::iter(begun).map(|(bench, schedule)| one(bench, schedule, plan.minimise));
    outcomes.buffer_unordered(plan.jobs).collect().await
}

async fn one(bench: &Bench, schedule: Schedule, minimise: bool) -> Outcome {
    let mut outcome = driver::run(bench, &schedule).await;
    println!("{}", report::line(&outcome));
    if minimise && matches!(outcome.verdict, Verdict::Broken(_) | Verdict::NotQuiet(_)) {
        outcome.smallest = Some(smallest(bench, &schedule).await);
    }
    if !outcome.passed() {
        println!("{}", report::failure(&outcome));
    }
    outcome
}

async fn smallest(bench: &Bench, schedule: &Schedule) -> Smallest {
    println!("  looking for the smallest list of faults that still fails");
    let events = minimise::smallest(schedule.events.clone(), async |events| {
        failures(bench, &schedule.with_events(events.to_vec()), true).await > 0
    })
    .await;
    let schedule = schedule.with_events(events);
    let failures = failures(bench, &schedule, false).await;
    Smallest { schedule, failures, tries: TRIES }
}

/// Counts the failures in [`TRIES`] runs. With `once`, stops at the first failure.
async fn failures(bench: &Bench, schedule: &Schedule, once: bool) -> u32 {
    let mut failures = 0;
    for _ in 0..TRIES {
        let outcome = driver::run(bench, schedule).await;
        println!("  {} with {} faults", outcome.verdict.word(), schedule.events.len());
        if matches!(outcome.verdict, Verdict::Broken(_) | Verdict::NotQuiet(_)) {
            failures += 1;
            if once {
                break;
            }
        }
    }
    failures
}
