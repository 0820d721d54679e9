//! Measures latency at a rate that leaves the machine mostly idle, because a higher rate would measure a queue.
//!
//! The phase begins on a calm system, and has enough sagas that its p99 does not rest on one or two of them.

use clap::{Parser, value_parser};

use super::comparison::{Comparison, Plan, Runs, ratios};
use super::kind::Kind;
use super::load::{Pace, Step};
use super::phase::Phase;
use crate::report::Report;

/// Sagas a second at which latency is published.
pub(super) const STEADY_RATE: u32 = 10;

const PUBLISHED: &[Kind] = &[Kind::RestateRust, Kind::Mesh];
/// A phase takes 100 seconds, so the other systems are not repeated.
const PUBLISHED_ONCE: &[Kind] =
    &[Kind::DbosRust, Kind::TypescriptSteps, Kind::Restate, Kind::PythonSteps, Kind::DbosPython];

/// The flags of `latency`.
#[derive(Debug, Clone, PartialEq, Parser)]
pub(crate) struct Latency {
    /// Sagas a second
    #[arg(long, default_value_t = STEADY_RATE, value_parser = value_parser!(u32).range(1..))]
    rate: u32,
    /// Sagas in the phase
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(1..))]
    sagas: u32,
    #[command(flatten)]
    comparison: Comparison,
}

impl Latency {
    pub(crate) async fn measure(&self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        let Self { rate, sagas, comparison } = self;
        let seconds = f64::from(*sagas) / f64::from(*rate);
        let plan = Plan {
            title: format!("Latency: {sagas} sagas at {rate}/s"),
            steps: vec![Step { pace: Pace::PerSecond((*rate).into()), seconds }],
            published: PUBLISHED,
            published_once: PUBLISHED_ONCE,
        };
        comparison.measure(&plan, report, runs, figures).await
    }
}

fn figures(report: &mut Report, measured: &[Runs]) {
    for system in measured {
        let mut add = |measure: &str, value: fn(&Phase) -> f64| {
            report.series(&system.series(measure, |phases| phases.first().map(value)));
        };
        add("p50, ms", |phase| phase.latency.p50);
        add("p99, ms", |phase| phase.latency.p99);
        add("CPU ms per saga", Phase::total_cpu);
        add("of which PostgreSQL", Phase::postgres_cpu);
        add("CPU idle, %", |phase| phase.idle);
    }
    ratios(report, measured, "p50", |phases| Some(phases.first()?.latency.p50));
    ratios(report, measured, "p99", |phases| Some(phases.first()?.latency.p99));
}
