//! Turns the trials of `sagas` into figures. A name such as `Restate: sagas/s, saturated` is a row and a column of the page.

use std::collections::BTreeSet;

use super::cpu::{ELSEWHERE, GENERATOR};
use super::kind::Kind;
use super::phase::Phase;
use super::trial::Outcome;
use crate::report::Goal::{self, AtLeast, AtMost};
use crate::report::{Report, Series};

/// The goal for a service's peak memory, in MiB.
const MEMORY: Goal = Goal::Under(64.0);
/// The goal for the idle share of the CPU in the steady phase, in percent. With less, latency measures a queue.
const IDLE: Goal = AtLeast(50.0);

/// Two systems whose figures are divided, with no goal, a goal, or a goal and an aim.
type Pair = (Kind, Kind, &'static [Goal]);

const THROUGHPUT: &[Pair] = &[
    (Kind::MeshDeferred, Kind::RestateRust, &[AtLeast(1.6), AtLeast(2.2)]),
    (Kind::Mesh, Kind::RestateRust, &[AtLeast(1.1), AtLeast(1.4)]),
    (Kind::MeshCluster, Kind::RestateCluster, &[AtLeast(1.0), AtLeast(1.5)]),
    (Kind::Typescript, Kind::Restate, &[AtLeast(0.9), AtLeast(1.5)]),
    (Kind::TypescriptSteps, Kind::Restate, &[]),
    (Kind::Python, Kind::DbosPython, &[AtLeast(1.5), AtLeast(3.0)]),
    (Kind::PythonSteps, Kind::DbosPython, &[]),
    (Kind::Mesh, Kind::Restate, &[AtLeast(2.0), AtLeast(3.0)]),
    (Kind::Mesh, Kind::Bare, &[]),
    (Kind::MeshRowsAsFound, Kind::Mesh, &[]),
    (Kind::MeshObserved, Kind::Mesh, &[AtLeast(0.85), AtLeast(0.95)]),
    (Kind::Shop, Kind::Restate, &[AtLeast(1.0), AtLeast(1.3)]),
    (Kind::ShopFull, Kind::Shop, &[]),
    (Kind::ShopFull, Kind::Restate, &[AtLeast(0.7), AtLeast(1.0)]),
];
/// The goal for the throughput of a system against its variant without one feature.
const WITH_FEATURE: &[Goal] = &[AtLeast(0.95)];
const LATENCY_OF_THE_SHOP: Pair = (Kind::Shop, Kind::Restate, &[AtMost(1.5), AtMost(0.8)]);
const P50: &[Pair] = &[
    (Kind::MeshDeferred, Kind::RestateRust, &[AtMost(0.95), AtMost(0.75)]),
    (Kind::Mesh, Kind::RestateRust, &[AtMost(0.95), AtMost(0.75)]),
    (Kind::MeshCluster, Kind::RestateCluster, &[]),
    (Kind::Typescript, Kind::Restate, &[AtMost(1.2)]),
    (Kind::Python, Kind::DbosPython, &[AtMost(1.2)]),
    (Kind::Mesh, Kind::Restate, &[AtMost(0.5), AtMost(0.35)]),
    LATENCY_OF_THE_SHOP,
];
const STEADY_CPU: &[Pair] =
    &[(Kind::Mesh, Kind::RestateRust, &[]), (Kind::Mesh, Kind::Restate, &[AtMost(0.6), AtMost(0.4)])];

/// The page leads with these systems, which do the same work, each followed by its rival.
const FIRST_ROWS: [Kind; 13] = [
    Kind::MeshDeferred,
    Kind::Mesh,
    Kind::RestateRust,
    Kind::MeshCluster,
    Kind::RestateCluster,
    Kind::Typescript,
    Kind::TypescriptSteps,
    Kind::Restate,
    Kind::Dbos,
    Kind::Python,
    Kind::PythonSteps,
    Kind::DbosPython,
    Kind::Bare,
];

/// The trials of one system, one for each run.
pub(super) struct Runs {
    pub(super) kind: Kind,
    pub(super) outcomes: Vec<Outcome>,
}

impl Runs {
    /// A figure of the steady phase, which is a trial's first.
    fn steady(&self, what: &str, value: impl Fn(&Phase) -> f64) -> Series {
        let phases = self.outcomes.iter().filter_map(|outcome| outcome.phases.first());
        Series::of(format!("{}: {what}", self.kind.name()), phases.map(value))
    }

    /// A figure of the saturated phase, which is a trial's last.
    fn saturated(&self, what: &str, value: impl Fn(&Phase) -> f64) -> Series {
        let phases = self.outcomes.iter().filter_map(|outcome| outcome.phases.last());
        Series::of(format!("{}: {what}", self.kind.name()), phases.map(value))
    }

    fn throughput(&self) -> Series {
        self.saturated("sagas/s, saturated", |phase| phase.throughput)
    }

    fn p50(&self, rate: u32) -> Series {
        self.steady(&format!("p50 at {rate}/s, ms"), |phase| phase.latency.p50)
    }

    fn p99(&self, rate: u32) -> Series {
        self.steady(&format!("p99 at {rate}/s, ms"), |phase| phase.latency.p99)
    }

    fn steady_cpu(&self, rate: u32) -> Series {
        self.steady(&format!("CPU ms per saga at {rate}/s"), Phase::total_cpu)
    }

    fn cpu(&self, report: &mut Report) {
        report.series(&self.saturated("CPU ms per saga, saturated", Phase::total_cpu));
        let phases = self.outcomes.iter().filter_map(|outcome| outcome.phases.last());
        let parts: BTreeSet<&str> = phases.flat_map(Phase::own_cpu).map(|(part, _)| part).collect();
        let of = |phase: &Phase, part: &str| phase.cpu.get(part).copied().unwrap_or_default();
        for part in parts {
            report.series(&self.saturated(&format!("of which {part}"), |phase| of(phase, part)));
        }
        let besides = |phase: &Phase| of(phase, GENERATOR) + of(phase, ELSEWHERE);
        report.series(&self.saturated("besides, load generator and kernel", besides));
    }
}

/// Reports the ratios between the systems that were measured, then the figures of each.
///
/// A `rate` of 0 means that there was no steady phase. The idle share is reported only if the machine `is_quiet`, without busy loops.
pub(super) fn comparison(report: &mut Report, measured: &[Runs], rate: u32, is_quiet: bool) {
    let of = |kind| measured.iter().find(|runs| runs.kind == kind);
    let mut compare = |what: &str, figure: &dyn Fn(&Runs) -> Series, pairs: &[Pair]| {
        for &(over, under, goals) in pairs {
            let name = format!("{what}, {} / {}", over.name(), under.name());
            match (of(over).map(figure), of(under).map(figure), goals) {
                (Some(over), Some(under), &[must, aim]) => report.ratio_with_aim(&name, &over, &under, must, aim),
                (Some(over), Some(under), &[goal]) => report.ratio(&name, &over, &under, goal),
                (Some(over), Some(under), _) => report.limit(&name, &over, &under),
                _ => {}
            }
        }
    };
    let variants = measured.iter().filter_map(|runs| Some((runs.kind.variant_of()?, runs.kind, WITH_FEATURE)));
    let pairs: Vec<Pair> = THROUGHPUT.iter().copied().chain(variants).collect();
    compare("sagas/s, saturated", &Runs::throughput, &pairs);
    if rate > 0 {
        compare(&format!("p50 at {rate}/s"), &|runs| runs.p50(rate), P50);
        compare(&format!("p99 at {rate}/s"), &|runs| runs.p99(rate), &[LATENCY_OF_THE_SHOP]);
        compare(&format!("CPU per saga at {rate}/s"), &|runs| runs.steady_cpu(rate), STEADY_CPU);
    }
    let mut rows: Vec<&Runs> = measured.iter().collect();
    rows.sort_by_key(|runs| FIRST_ROWS.iter().position(|kind| *kind == runs.kind).unwrap_or(FIRST_ROWS.len()));
    for runs in rows {
        report.series(&runs.throughput());
        if rate > 0 {
            for series in [runs.p50(rate), runs.p99(rate), runs.steady_cpu(rate)] {
                report.series(&series);
            }
            if is_quiet {
                report.value(&runs.steady(&format!("CPU idle at {rate}/s, %"), |phase| phase.idle), IDLE);
            }
        }
        report.series(&runs.saturated("commits per saga, saturated", |phase| phase.commits));
        runs.cpu(report);
    }
}

/// The peak memory of each service, under names that begin with `prefix`.
pub(super) fn memory(report: &mut Report, prefix: &str, outcomes: &[Outcome]) {
    for service in outcomes.iter().take(1).flat_map(|outcome| outcome.health.memory.keys()) {
        let peaks = outcomes.iter().filter_map(|outcome| outcome.health.memory.get(service).copied());
        report.value(&Series::of(format!("{prefix}peak memory of {service}, MiB"), peaks), MEMORY);
    }
}

#[cfg(test)]
mod tests {
    use super::super::phase::Percentiles;
    use super::*;

    /// Each run is its throughput, p50 and p99.
    fn runs(kind: Kind, runs: [(f64, f64, f64); 3]) -> Runs {
        let outcome = |(throughput, p50, p99)| {
            let steady = Phase { latency: Percentiles { p50, p99 }, ..Phase::default() };
            Outcome { phases: vec![steady, Phase { throughput, ..Phase::default() }], ..Outcome::default() }
        };
        Runs { kind, outcomes: runs.map(outcome).into() }
    }

    fn ratios(measured: &[Runs]) -> Vec<(f64, bool, bool)> {
        let mut report = Report::default();
        report.section("Sagas: a test");
        comparison(&mut report, measured, 100, true);
        report.figures().filter_map(|figure| Some((figure.median, figure.holds?, figure.aim.as_ref()?.holds))).collect()
    }

    #[test]
    fn ratios_are_taken_within_each_run_and_judged_by_must_and_aim() {
        let measured = [
            // 2, 1.25 and 0.5 of Restate's throughput; the ratio of the medians would be 1.
            runs(Kind::Shop, [(200.0, 15.0, 20.0), (500.0, 15.0, 20.0), (100.0, 15.0, 20.0)]),
            runs(Kind::Restate, [(100.0, 10.0, 40.0), (400.0, 10.0, 40.0), (200.0, 10.0, 40.0)]),
            runs(Kind::ShopFull, [(50.0, 1.0, 1.0), (200.0, 1.0, 1.0), (100.0, 1.0, 1.0)]),
        ];
        let expected = [(1.25, true, false), (0.5, false, false), (1.5, true, false), (0.5, true, true)];
        assert_eq!(ratios(&measured), expected);
        assert_eq!(ratios(&measured[..1]), []);
    }
}
