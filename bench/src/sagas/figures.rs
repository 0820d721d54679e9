//! Turns the trials of `sagas` into figures. A name such as `Restate: sagas/s, saturated` is a row and a column of the page.

use std::collections::BTreeSet;

use super::cpu::{ELSEWHERE, GENERATOR};
use super::phase::Phase;
use super::system::Kind;
use super::trial::Outcome;
use crate::report::Goal::{self, AtLeast, AtMost};
use crate::report::{Report, Series};

/// The goal for a service's peak memory, in MiB.
const MEMORY: Goal = Goal::Under(64.0);
/// The phases of a trial.
const STEADY: usize = 0;
const SATURATED: usize = 1;

/// The trials of one system, one for each run.
pub(super) struct Runs {
    pub(super) kind: Kind,
    pub(super) outcomes: Vec<Outcome>,
}

impl Runs {
    fn series(&self, what: &str, phase: usize, value: impl Fn(&Phase) -> f64) -> Series {
        let values = self.outcomes.iter().map(|outcome| value(&outcome.phases[phase]));
        Series::of(format!("{}: {what}", self.kind.name()), values)
    }

    fn throughput(&self) -> Series {
        self.series("sagas/s, saturated", SATURATED, |phase| phase.throughput)
    }

    fn p50(&self, rate: u32) -> Series {
        self.series(&format!("p50 at {rate}/s, ms"), STEADY, |phase| phase.latency.p50)
    }

    fn p99(&self, rate: u32) -> Series {
        self.series(&format!("p99 at {rate}/s, ms"), STEADY, |phase| phase.latency.p99)
    }

    fn steady_cpu(&self, rate: u32) -> Series {
        self.series(&format!("CPU ms per saga at {rate}/s"), STEADY, Phase::total_cpu)
    }

    fn cpu(&self, report: &mut Report) {
        report.series(&self.series("CPU ms per saga, saturated", SATURATED, Phase::total_cpu));
        let own = self.outcomes.iter().flat_map(|outcome| outcome.phases[SATURATED].own_cpu());
        let parts: BTreeSet<&str> = own.map(|(part, _)| part).collect();
        let of = |phase: &Phase, part: &str| phase.cpu.get(part).copied().unwrap_or_default();
        for part in parts {
            report.series(&self.series(&format!("of which {part}"), SATURATED, |phase| of(phase, part)));
        }
        let besides = |phase: &Phase| of(phase, GENERATOR) + of(phase, ELSEWHERE);
        report.series(&self.series("besides, load generator and kernel", SATURATED, besides));
    }
}

/// Reports the ratios between the systems that were measured, then the figures of each.
pub(super) fn comparison(report: &mut Report, measured: &[Runs], rate: u32) {
    use Kind::{Bare, Mesh, MeshCluster, MeshDeferred, MeshObserved, Restate, RestateRust, Shop, ShopFull};
    let of = |kind| measured.iter().find(|runs| runs.kind == kind);
    let mut compare = |what: &str, figure: &dyn Fn(&Runs) -> Series, pairs: &[(Kind, Kind, &[Goal])]| {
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
    let mut pairs: Vec<(Kind, Kind, &[Goal])> = vec![
        (MeshDeferred, RestateRust, &[AtLeast(1.6), AtLeast(2.2)]),
        (Mesh, RestateRust, &[AtLeast(1.1), AtLeast(1.4)]),
        (MeshCluster, RestateRust, &[]),
        (Mesh, Restate, &[AtLeast(2.0), AtLeast(3.0)]),
        (Mesh, Bare, &[]),
        (MeshObserved, Mesh, &[AtLeast(0.85), AtLeast(0.95)]),
        (Shop, Restate, &[AtLeast(1.0), AtLeast(1.3)]),
        (ShopFull, Shop, &[]),
    ];
    for runs in measured {
        if let Some(whole) = runs.kind.variant_of() {
            pairs.push((whole, runs.kind, &[AtLeast(0.95)]));
        }
    }
    compare("sagas/s, saturated", &Runs::throughput, &pairs);
    let latency: [(Kind, Kind, &[Goal]); 4] = [
        (MeshDeferred, RestateRust, &[AtMost(0.95), AtMost(0.75)]),
        (Mesh, RestateRust, &[AtMost(0.95), AtMost(0.75)]),
        (MeshCluster, RestateRust, &[]),
        (Mesh, Restate, &[AtMost(0.5), AtMost(0.35)]),
    ];
    compare(&format!("p50 at {rate}/s"), &|runs| runs.p50(rate), &latency);
    let cpu: [(Kind, Kind, &[Goal]); 2] = [(Mesh, RestateRust, &[]), (Mesh, Restate, &[AtMost(0.6), AtMost(0.4)])];
    compare(&format!("CPU per saga at {rate}/s"), &|runs| runs.steady_cpu(rate), &cpu);
    let shop: [(Kind, Kind, &[Goal]); 1] = [(Shop, Restate, &[AtMost(1.5), AtMost(0.8)])];
    compare(&format!("p50 at {rate}/s"), &|runs| runs.p50(rate), &shop);
    compare(&format!("p99 at {rate}/s"), &|runs| runs.p99(rate), &shop);
    if let (Some(shop), Some(restate)) = (of(ShopFull), of(Restate)) {
        let name = "sagas/s, shop with mails and observer / Restate with Node.js, without";
        report.ratio_with_aim(name, &shop.throughput(), &restate.throughput(), AtLeast(0.7), AtLeast(1.0));
    }
    // The page leads with the systems that do the same work.
    let mut rows: Vec<&Runs> = measured.iter().collect();
    let first = [MeshDeferred, Mesh, MeshCluster, RestateRust, Restate, Kind::Dbos, Bare];
    rows.sort_by_key(|runs| first.iter().position(|kind| *kind == runs.kind).unwrap_or(first.len()));
    for runs in rows {
        for series in [runs.throughput(), runs.p50(rate), runs.p99(rate), runs.steady_cpu(rate)] {
            report.series(&series);
        }
        report.series(&runs.series("commits per saga, saturated", SATURATED, |phase| phase.commits));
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
        comparison(&mut report, measured, 100);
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
        let expected = [(1.25, true, false), (1.5, true, false), (0.5, true, true), (0.5, false, false)];
        assert_eq!(ratios(&measured), expected);
        assert_eq!(ratios(&measured[..1]), []);
    }
}
