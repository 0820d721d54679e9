//! Measures each system's sagas a second against their latency, with more and more sagas in flight.
//!
//! One load cannot suit all systems, since what saturates one leaves another waiting. So a system's throughput is that of its best
//! point, among those whose p99 is under two seconds. A point counts the time until the system has no work left.

use clap::{Parser, value_parser};

use super::comparison::{Comparison, Plan, Runs, ratios};
use super::kind::Kind;
use super::load::{Pace, Step};
use super::phase::Phase;
use crate::report::{Report, Section};

/// The points of a published curve.
pub(crate) const IN_FLIGHT: [u16; 4] = [16, 64, 256, 1024];
/// The measure of a system's best point.
pub(crate) const THROUGHPUT: &str = "sagas/s";
/// A point counts only with a p99 under this.
pub(crate) const P99_LIMIT_MS: f64 = 2_000.0;
/// The systems are also compared at this one load.
const COMPARED_AT: u16 = 256;
const P50: &str = "p50, ms";
const P99: &str = "p99, ms";

const PUBLISHED: &[Kind] = &[
    Kind::MeshDeferred,
    Kind::RestateRust,
    Kind::Mesh,
    Kind::DbosRust,
    Kind::TypescriptSteps,
    Kind::Restate,
    Kind::PythonSteps,
    Kind::DbosPython,
];
const PUBLISHED_ONCE: &[Kind] =
    &[Kind::MeshThreeServers, Kind::RestateThreeServices, Kind::PythonBatch, Kind::DbosThreeServices];

/// The flags of `sagas`.
#[derive(Debug, Clone, PartialEq, Parser)]
pub(crate) struct Curves {
    /// Sagas between request and confirmation at each point, separated by commas
    #[arg(long, value_delimiter = ',', default_values_t = IN_FLIGHT, value_parser = value_parser!(u16).range(1..))]
    in_flight: Vec<u16>,
    /// Seconds of each point
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    #[command(flatten)]
    comparison: Comparison,
}

/// The medians of one point, with its latencies in milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Point {
    pub(crate) throughput: f64,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
}

impl Curves {
    pub(crate) async fn measure(&self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        let step = |count: &u16| Step { pace: Pace::InFlight((*count).into()), seconds: self.seconds.into() };
        let counts = Vec::from_iter(self.in_flight.iter().map(u16::to_string)).join(", ");
        let plan = Plan {
            title: format!("Sagas: {} s each with {counts} in flight", self.seconds),
            steps: self.in_flight.iter().map(step).collect(),
            published: PUBLISHED,
            published_once: PUBLISHED_ONCE,
        };
        self.comparison.measure(&plan, report, runs, |report, measured| self.figures(report, measured)).await
    }

    fn figures(&self, report: &mut Report, measured: &[Runs]) {
        for system in measured {
            let mut at_best = |measure: &str, value: fn(&Phase) -> f64| {
                report.series(&system.series(measure, |phases| best(phases).map(value)));
            };
            at_best(THROUGHPUT, |phase| phase.throughput);
            at_best("commits per saga", |phase| phase.commits);
            at_best("CPU ms per saga", Phase::total_cpu);
            at_best("of which PostgreSQL", Phase::postgres_cpu);
            for (index, &count) in self.in_flight.iter().enumerate() {
                let mut at_point = |measure: &str, value: fn(&Phase) -> f64| {
                    report.series(&system.series(&of_point(measure, count), |phases| phases.get(index).map(value)));
                };
                at_point(THROUGHPUT, |phase| phase.throughput);
                at_point(P50, |phase| phase.latency.p50);
                at_point(P99, |phase| phase.latency.p99);
            }
        }
        ratios(report, measured, THROUGHPUT, |phases| Some(best(phases)?.throughput));
        if let Some(index) = self.in_flight.iter().position(|count| *count == COMPARED_AT) {
            let measure = of_point(THROUGHPUT, COMPARED_AT);
            ratios(report, measured, &measure, |phases| Some(phases.get(index)?.throughput));
        }
    }
}

impl Point {
    pub(crate) fn read(sagas: &Section, system: &str, in_flight: u16) -> Option<Self> {
        let median = |measure| Some(sagas.cell(system, &of_point(measure, in_flight))?.median);
        Some(Self { throughput: median(THROUGHPUT)?, p50: median(P50)?, p99: median(P99)? })
    }
}

fn of_point(measure: &str, in_flight: u16) -> String {
    format!("{measure} with {in_flight} in flight")
}

pub(crate) fn is_of_a_point(measure: &str) -> bool {
    measure.ends_with(" in flight")
}

fn best(phases: &[Phase]) -> Option<&Phase> {
    let timely = phases.iter().filter(|phase| phase.latency.p99 < P99_LIMIT_MS);
    timely.max_by(|one, other| one.throughput.total_cmp(&other.throughput))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sagas::phase::Percentiles;

    #[test]
    fn the_best_point_is_the_fastest_whose_p99_is_under_two_seconds() {
        let point = |throughput, p99| Phase { throughput, latency: Percentiles { p50: 1.0, p99 }, ..Phase::default() };
        let phases = [point(100.0, 20.0), point(300.0, 500.0), point(200.0, 1_999.0), point(400.0, 2_000.0)];
        assert_eq!(best(&phases).map(|phase| phase.throughput), Some(300.0));
        assert!(best(&phases[3..]).is_none());
    }
}
