//! Turns the trials of `sagas` into figures. A name such as `Restate: sagas/s, saturated` is a row and a column of the page.

use super::kind::Kind;
use super::phase::Phase;
use crate::report::Goal::{self, AtLeast, AtMost};
use crate::report::{Report, Series};

/// The goal for the idle share of the CPU in the steady phase, in percent. With less, latency measures a queue.
const IDLE: Goal = AtLeast(50.0);

/// Two systems whose figures are divided, with the goal and the aim of that ratio if it has them.
type Pair = (Kind, Kind, Option<(Goal, Goal)>);

const THROUGHPUT: &[Pair] = &[
    (Kind::MeshDeferred, Kind::RestateRust, Some((AtLeast(1.7), AtLeast(2.2)))),
    (Kind::MeshDeferred, Kind::DbosRust, Some((AtLeast(1.7), AtLeast(2.2)))),
    (Kind::Mesh, Kind::RestateRust, Some((AtLeast(1.2), AtLeast(1.5)))),
    (Kind::Mesh, Kind::DbosRust, Some((AtLeast(1.2), AtLeast(1.5)))),
    (Kind::MeshThreeServers, Kind::Mesh, None),
    (Kind::MeshRowsAsFound, Kind::Mesh, None),
    (Kind::TypescriptSteps, Kind::Restate, Some((AtLeast(1.0), AtLeast(1.5)))),
    (Kind::TypescriptSteps, Kind::RestateThreeServices, None),
    (Kind::Typescript, Kind::Restate, None),
    (Kind::PythonSteps, Kind::DbosPython, None),
    (Kind::PythonSteps, Kind::DbosThreeServices, None),
    (Kind::PythonBatch, Kind::DbosPython, Some((AtLeast(1.5), AtLeast(2.0)))),
    (Kind::Python, Kind::DbosPython, None),
];
const P50: &[Pair] = &[
    (Kind::MeshDeferred, Kind::RestateRust, Some((AtMost(1.05), AtMost(0.85)))),
    (Kind::Mesh, Kind::RestateRust, Some((AtMost(1.05), AtMost(0.85)))),
    (Kind::Mesh, Kind::DbosRust, None),
    (Kind::MeshThreeServers, Kind::Mesh, None),
    (Kind::TypescriptSteps, Kind::Restate, None),
    (Kind::TypescriptSteps, Kind::RestateThreeServices, None),
    (Kind::Typescript, Kind::Restate, None),
    (Kind::PythonSteps, Kind::DbosPython, None),
    (Kind::PythonSteps, Kind::DbosThreeServices, None),
    (Kind::Python, Kind::DbosPython, None),
];

/// The phases of one trial. A trial that failed has none.
#[derive(Default)]
pub(super) struct Run {
    pub(super) steady: Option<Phase>,
    pub(super) saturated: Option<Phase>,
}

/// The trials of one system, one for each run.
pub(super) struct Runs {
    pub(super) kind: Kind,
    pub(super) runs: Vec<Run>,
}

impl Runs {
    fn steady(&self, what: &str, value: impl Fn(&Phase) -> f64) -> Series {
        let values = self.runs.iter().map(|run| run.steady.as_ref().map(&value));
        Series::of(format!("{}: {what}", self.kind.name()), values)
    }

    fn saturated(&self, what: &str, value: impl Fn(&Phase) -> f64) -> Series {
        let values = self.runs.iter().map(|run| run.saturated.as_ref().map(&value));
        Series::of(format!("{}: {what}", self.kind.name()), values)
    }

    fn throughput(&self) -> Series {
        self.saturated("sagas/s, saturated", |phase| phase.throughput)
    }

    fn p50(&self, rate: u32) -> Series {
        self.steady(&format!("p50 at {rate}/s, ms"), |phase| phase.latency.p50)
    }

    fn report(&self, report: &mut Report, rate: u32) {
        report.series(&self.throughput());
        report.series(&self.p50(rate));
        report.series(&self.steady(&format!("p99 at {rate}/s, ms"), |phase| phase.latency.p99));
        report.series(&self.steady(&format!("CPU ms per saga at {rate}/s"), Phase::total_cpu));
        report.series(&self.steady(&format!("of which PostgreSQL at {rate}/s"), Phase::postgres_cpu));
        report.value(&self.steady(&format!("CPU idle at {rate}/s, %"), |phase| phase.idle), IDLE);
        report.series(&self.saturated("commits per saga, saturated", |phase| phase.commits));
        report.series(&self.saturated("CPU ms per saga, saturated", Phase::total_cpu));
        report.series(&self.saturated("of which PostgreSQL", Phase::postgres_cpu));
    }
}

/// Reports the figures of each system that was measured, then the ratios between them.
pub(super) fn comparison(report: &mut Report, measured: &[Runs], rate: u32) {
    for system in measured {
        system.report(report, rate);
    }
    let mut compare = |what: &str, figure: &dyn Fn(&Runs) -> Series, pairs: &[Pair]| {
        let of = |kind| measured.iter().find(|runs| runs.kind == kind).map(figure);
        for &(over, under, goals) in pairs {
            let name = format!("{what}, {} / {}", over.name(), under.name());
            let Some((over, under)) = of(over).zip(of(under)) else { continue };
            match goals {
                Some((must, aim)) => report.ratio_with_aim(&name, &over, &under, must, aim),
                None => report.plain_ratio(&name, &over, &under),
            }
        }
    };
    compare("sagas/s, saturated", &Runs::throughput, THROUGHPUT);
    compare(&format!("p50 at {rate}/s"), &|runs| runs.p50(rate), P50);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs(kind: Kind, throughputs: [f64; 3]) -> Runs {
        let run = |throughput| Run { steady: None, saturated: Some(Phase { throughput, ..Phase::default() }) };
        Runs { kind, runs: throughputs.map(run).into() }
    }

    /// The ratios are 2, 1.25 and 0.5, whereas that of the medians is 1.
    fn measured() -> [Runs; 2] {
        [runs(Kind::Mesh, [200.0, 500.0, 100.0]), runs(Kind::RestateRust, [100.0, 400.0, 200.0])]
    }

    fn ratios(measured: &[Runs]) -> Vec<(f64, bool, bool)> {
        let mut report = Report::default();
        report.section("Sagas: a test");
        comparison(&mut report, measured, 10);
        report.figures().filter_map(|figure| Some((figure.median, figure.holds?, figure.aim.as_ref()?.holds))).collect()
    }

    #[test]
    fn ratios_are_taken_within_each_run_and_judged_by_must_and_aim() {
        assert_eq!(ratios(&measured()), [(1.25, true, false)]);
        assert_eq!(ratios(&measured()[..1]), []);
    }

    #[test]
    fn a_failed_trial_leaves_the_other_runs_paired() {
        let mut measured = measured();
        measured[1].runs[0] = Run::default();
        assert_eq!(ratios(&measured), [((1.25 + 0.5) / 2.0, false, false)]);
    }
}
