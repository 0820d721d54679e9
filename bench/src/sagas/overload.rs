//! Measures the shop under more load than it can handle, with orders spread over customers and with all on one customer.
//!
//! The best throughput is that of closed loops with 16, 64 and 256 sagas in flight. An open loop then offers three times as much, and
//! drops what is refused. Retried deliveries are an upper bound of the attempts that were used up.

use clap::{Parser, value_parser};

use super::kind::Kind;
use super::load::{Pace, Step};
use super::phase::Phase;
use super::trial::{Outcome, best};
use super::{Setup, figures};
use crate::orders::Workload;
use crate::report::{Goal, Report, Series};

/// The closed loops that find the capacity, each for half a phase. A hot row may do best with few sagas in flight.
const IN_FLIGHT: [usize; 3] = [16, 64, 256];
const WORKLOADS: [(&str, Workload); 2] =
    [("many customers", Workload::SPREAD), ("one customer", Workload { customers: 1, ..Workload::SPREAD })];
const NONE: Goal = Goal::AtMost(0.0);

/// The flags of `overload`.
#[derive(Debug, Clone, PartialEq, Parser)]
pub(crate) struct Overload {
    /// The load, as a multiple of the best throughput just measured
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(2..))]
    times: u8,
    /// Run the shop with mails and observer
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    setup: Setup,
}

impl Default for Overload {
    fn default() -> Self {
        Self::parse_from(["overload"])
    }
}

impl Overload {
    pub(crate) async fn measure(&self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        let Self { times, full, setup } = *self;
        let (kind, seconds) = (if full { Kind::ShopFull } else { Kind::Shop }, f64::from(setup.seconds));
        setup.prepare(&[kind]).await?;
        let mut steps = IN_FLIGHT.map(|count| Step { pace: Pace::InFlight(count), seconds: seconds / 2.0 }).to_vec();
        steps.push(Step { pace: Pace::TimesBest(times.into()), seconds });
        let mut measured = WORKLOADS.map(|_| Vec::new());
        for run in 1..=runs {
            for ((name, workload), outcomes) in WORKLOADS.into_iter().zip(&mut measured) {
                eprintln!("overload run {run} of {runs}: {name}");
                outcomes.push(setup.trial(kind, workload, steps.clone()).run_isolated().await?);
            }
        }
        let load = format!("the {} at {times} times its best throughput for {seconds} s", kind.name());
        report.section(&setup.title("Overload", &load));
        for ((name, _), outcomes) in WORKLOADS.into_iter().zip(&measured) {
            judge(report, name, outcomes);
        }
        Ok(())
    }
}

fn judge(report: &mut Report, workload: &str, outcomes: &[Outcome]) {
    let of_trial =
        |what: &str, value: fn(&Outcome) -> f64| Series::of(format!("{workload}: {what}"), outcomes.iter().map(value));
    let overloaded = |what: &str, value: fn(&Phase) -> f64| {
        Series::of(format!("{workload}: {what}"), outcomes.iter().map(|trial| value(&trial.phases[IN_FLIGHT.len()])))
    };
    let capacity = of_trial("best sagas/s", |trial| best(&trial.phases[..IN_FLIGHT.len()]));
    let throughput = overloaded("sagas/s, overloaded", |phase| phase.throughput);
    report.series(&capacity);
    report.series(&throughput);
    report.ratio(&format!("{workload}: overloaded / best"), &throughput, &capacity, Goal::AtLeast(0.8));
    report.series(&overloaded("p99 of the accepted sagas, ms", |phase| phase.latency.p99));
    report.series(&overloaded("backlog when the load stops, s", |phase| phase.drain));
    let refused = |phase: &Phase| 100.0 * (phase.requests - phase.sagas) as f64 / phase.requests as f64;
    // A shop that queues everything would meet the other goals for as long as its disk lasts.
    report.value(&overloaded("requests refused with 503, %", refused), Goal::AtLeast(1.0));
    report.series(&overloaded("p50 of a 503, ms", |phase| phase.refusal_time.p50));
    report.value(&overloaded("p99 of a 503, ms", |phase| phase.refusal_time.p99), Goal::Under(100.0));
    report.value(&overloaded("503s without Retry-After", |phase| phase.refusals_without_retry_after as f64), NONE);
    report.value(&overloaded("other errors and time-outs", |phase| phase.failures as f64), NONE);
    report.value(&of_trial("deliveries retried", |trial| trial.health.retried), NONE);
    report.value(&of_trial("deliveries parked or dead", |trial| trial.health.dead), NONE);
    figures::memory(report, &format!("{workload}: "), outcomes);
}
