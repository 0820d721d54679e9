//! Runs several systems in turn, and divides their figures within each run.

use anyhow::ensure;
use clap::{Args, ValueEnum, value_parser};

use super::Setup;
use super::kind::Kind;
use super::load::Step;
use super::packages::Packages;
use super::phase::Phase;
use super::trial::Trial;
use crate::orders::Workload;
use crate::report::{Report, Series};

/// The systems whose figures are divided, if both were measured.
const PAIRS: [(Kind, Kind); 12] = [
    (Kind::Mesh, Kind::RestateRust),
    (Kind::Mesh, Kind::DbosRust),
    (Kind::MeshDeferred, Kind::RestateRust),
    (Kind::MeshThreeServers, Kind::Mesh),
    (Kind::MeshRowsAsFound, Kind::Mesh),
    (Kind::TypescriptSteps, Kind::Restate),
    (Kind::TypescriptSteps, Kind::RestateThreeServices),
    (Kind::Typescript, Kind::Restate),
    (Kind::PythonSteps, Kind::DbosPython),
    (Kind::PythonSteps, Kind::DbosThreeServices),
    (Kind::PythonBatch, Kind::DbosPython),
    (Kind::Python, Kind::DbosPython),
];

/// The flags that `sagas` and `latency` share.
#[derive(Debug, Clone, PartialEq, Args)]
pub(super) struct Comparison {
    /// The systems to run, separated by commas [default: the published ones]
    #[arg(long, value_delimiter = ',')]
    systems: Vec<Kind>,
    /// Products that are ordered; with few of them, orders wait for the same rows of stock
    #[arg(long, default_value_t = Workload::SPREAD.goods, value_parser = value_parser!(u64).range(1..))]
    goods: u64,
    #[command(flatten)]
    setup: Setup,
}

/// The load and the systems of a benchmark.
pub(super) struct Plan {
    /// The benchmark's name, a colon, and its load.
    pub(super) title: String,
    pub(super) steps: Vec<Step>,
    /// The systems of every run, unless the user names some.
    pub(super) published: &'static [Kind],
    /// Those that only the first run has besides.
    pub(super) published_once: &'static [Kind],
}

/// The trials of one system.
pub(super) struct Runs {
    pub(super) kind: Kind,
    /// For each run, a phase for each step. A trial that failed or was left out has none.
    pub(super) phases: Vec<Vec<Phase>>,
}

impl Comparison {
    /// Reports and saves the figures so far after each run. A failed trial is left out of them, and fails the command at its end.
    pub(super) async fn measure(
        &self,
        plan: &Plan,
        report: &mut Report,
        runs: usize,
        figures: impl Fn(&mut Report, &[Runs]),
    ) -> anyhow::Result<()> {
        let mut systems = Kind::value_variants().to_vec();
        systems.retain(|kind| self.includes(plan, *kind, 1));
        super::prepare(&systems, !self.setup.no_build).await?;
        let packages = if systems.iter().all(|kind| kind.is_choreography()) {
            None
        } else {
            Some(Packages::install(&systems, !self.setup.no_build).await?)
        };
        let workload = Workload { goods: self.goods, ..Workload::SPREAD };
        let mut measured: Vec<Runs> = systems.into_iter().map(|kind| Runs { kind, phases: Vec::new() }).collect();
        let mut failed = Vec::new();
        // Alternate the systems, so that drift in the machine's speed affects all of them.
        for number in 1..=runs {
            for system in measured.iter_mut().filter(|system| self.includes(plan, system.kind, number)) {
                let name = system.kind.name();
                eprintln!("run {number} of {runs}: {name}");
                let trial = self.setup.trial(system.kind, workload, plan.steps.clone());
                let outcome = Trial { packages: packages.clone(), ..trial }.run_isolated().await;
                if let Err(error) = &outcome {
                    eprintln!("  FAILED: {error:#}");
                    failed.push(format!("{name} failed in run {number}"));
                }
                system.phases.push(outcome.unwrap_or_default().phases);
            }
            let failures: String = failed.iter().map(|failure| format!("; {failure}")).collect();
            report.section(&format!("{}; {} products{failures}", plan.title, self.goods));
            figures(report, &measured);
            report.save().await?;
        }
        ensure!(failed.is_empty(), "{}", failed.join("; "));
        Ok(())
    }

    fn includes(&self, plan: &Plan, system: Kind, run: usize) -> bool {
        if !self.systems.is_empty() {
            return self.systems.contains(&system);
        }
        plan.published.contains(&system) || (run == 1 && plan.published_once.contains(&system))
    }
}

impl Runs {
    /// One value from each run. Its name, such as `Rust: sagas/s`, is a row and a column of the page.
    pub(super) fn series(&self, measure: &str, value: impl Fn(&[Phase]) -> Option<f64>) -> Series {
        Series::of(format!("{}: {measure}", self.kind.name()), self.phases.iter().map(|phases| value(phases)))
    }
}

/// Reports the ratio of a value for each pair of systems.
pub(super) fn ratios(report: &mut Report, measured: &[Runs], measure: &str, value: impl Fn(&[Phase]) -> Option<f64>) {
    let of = |kind| measured.iter().find(|runs| runs.kind == kind).map(|runs| runs.series(measure, &value));
    for (ours, other) in PAIRS {
        if let Some((over, under)) = of(ours).zip(of(other)) {
            report.ratio(&ours.ratio_name(measure, other), &over, &under);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs(kind: Kind, throughputs: [f64; 3]) -> Runs {
        Runs { kind, phases: throughputs.map(|throughput| vec![Phase { throughput, ..Phase::default() }]).into() }
    }

    /// The ratios are 2, 1.25 and 0.5, whereas that of the medians is 1.
    fn measured() -> [Runs; 2] {
        [runs(Kind::Mesh, [200.0, 500.0, 100.0]), runs(Kind::RestateRust, [100.0, 400.0, 200.0])]
    }

    fn medians(measured: &[Runs]) -> Vec<f64> {
        let mut report = Report::default();
        report.section("Sagas: a test");
        ratios(&mut report, measured, "sagas/s", |phases| Some(phases.first()?.throughput));
        report.figures().map(|figure| figure.median).collect()
    }

    #[test]
    fn ratios_are_taken_within_each_run() {
        assert_eq!(medians(&measured()), [1.25]);
        assert!(medians(&measured()[..1]).is_empty());
    }

    #[test]
    fn a_failed_trial_leaves_the_other_runs_paired() {
        let mut measured = measured();
        measured[1].phases[0].clear();
        assert_eq!(medians(&measured), [(1.25 + 0.5) / 2.0]);
    }
}
