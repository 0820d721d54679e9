//! `explore`: runs every distinct interleaving of a flow's steps in a replay's sandbox, and checks how each ends.
//!
//! [`search`] walks the interleavings that [`steps`] allows. The [`explorer`] remembers what each step did in each state of its
//! service, and has the [`runner`] run a new one, on a [`database`] that is rewound to that state.

mod checks;
mod database;
mod explorer;
mod interleaving;
mod report;
mod runner;
mod search;
mod steps;

use std::path::{Path, PathBuf};

use clap::Args;
use replay::{Capture, Flow, Header};

use crate::base::clock;
use crate::base::outcome::{Failure, Outcome};
use crate::base::output::{Format, Progress, say};
use crate::client::selection::Selection;
use crate::commands::capture::output::Output;
use crate::commands::demo;
use crate::commands::dev::Signals;
use crate::commands::replay::contracts::{Contracts, Findings};
use crate::commands::replay::sandbox::{Load, Servers};
use crate::commands::replay::source::read_whole;
use crate::commands::replay::{actions, did_not_start, failed, judge};
use crate::project::Project;
use checks::Checks;
use explorer::Explorer;
use report::{FlowReport, Report};
use runner::Runner;
use steps::Steps;

/// The exit codes section of `explore --help`.
pub(crate) const EXIT_CODES: &str = "Exit codes:
  0  no order that was run failed
  1  an order failed
  2  a file or the command line cannot be used
  3  the sandbox did not start, or a service in it ended";

/// The length of the progress bar.
const PERMILLE: u32 = 1_000;

/// The arguments of `explore`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Explore {
    /// Captures [default: the flows of the demo requests in mesh.toml]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The file in which the first failure is saved, as a capture
    #[arg(short, long, value_name = "FILE", default_value = "failed_order.jsonl")]
    output: PathBuf,
    /// Stop a flow's search once this many steps have run
    #[arg(long, value_name = "STEPS", default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1..))]
    budget: u64,
    /// How often scheduled events of one type and key fire in an order, which bounds a recurring flow
    #[arg(long, value_name = "N", default_value_t = 1)]
    rounds: usize,
    /// Run this SQL in a service's database first; may be repeated
    #[arg(long, value_name = "SERVICE=FILE.sql")]
    load: Vec<Load>,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
}

impl Explore {
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        if selection.has_address_flag() {
            return Err(Failure::usage("explore takes no address: it always starts a sandbox of its own"));
        }
        let (project, mut signals) = (Project::find_or_shop(selection.project_dir())?, Signals::new()?);
        let report = tokio::select! {
            report = self.explore(&project) => report?,
            // Dropping the other future stops the sandbox.
            () = signals.end() => return Err(Failure::unreachable("interrupted before the search finished")),
        };
        format.print(&report)?;
        Ok(Outcome::from_answer(report.passed))
    }

    async fn explore(&self, project: &Project) -> anyhow::Result<Report> {
        let checks = Checks::read(project)?;
        self.load.iter().try_for_each(|load| load.check(project))?;
        // An output that cannot be written is refused before the search, not after it.
        Output::new(&self.output, true)?;
        let captures = self.captures(project, &checks).await?;
        let must_build = !self.no_build && !self.files.is_empty();
        let mut servers = Servers::start(project, must_build, &self.load).await.map_err(did_not_start)?;
        let mut runner = Runner::open(&mut servers).await.map_err(did_not_start)?;
        if runner.services.is_empty() {
            return Err(Failure::usage("explore needs a service with a database, and with the runtime or a sidecar"));
        }
        checks.prepare(&mut runner).await?;
        let left_out = project.services.iter().map(|it| it.name.clone()).filter(|it| !runner.services.contains_key(it));
        let mut report = Report {
            passed: true,
            flows: Vec::new(),
            left_out: left_out.collect(),
            checks: checks.files(),
            not_run: checks.not_run.clone(),
            saved: None,
        };
        for (file, capture) in &captures {
            for flow in &capture.flows {
                let explored = self.explore_flow(&mut runner, &checks, flow).await;
                let (explored, failure) = explored.map_err(|error| broke_down(file, error))?;
                report.passed &= explored.problems.is_empty();
                report.flows.push(explored);
                if let Some(failure) = failure.filter(|it| report.saved.is_none() && !it.events.is_empty()) {
                    report.saved = Some(self.save(&failure, capture, &runner)?);
                }
            }
        }
        Ok(report)
    }

    async fn captures(&self, project: &Project, checks: &Checks) -> anyhow::Result<Vec<(PathBuf, Capture)>> {
        if self.files.is_empty() {
            return Ok(vec![("the demo".into(), demo::capture_all(project, !self.no_build).await?)]);
        }
        let contracts = Contracts::of(project, &checks.catalogue)?;
        let read = |file: &PathBuf| {
            let capture = read_whole(file)?;
            let listed = capture.header.iter().flat_map(|header| &header.gaps).map(ToString::to_string);
            listed
                .chain(contracts.check(file, &capture, Findings::default())?.gaps)
                .for_each(|gap| say(format_args!("gap: {gap}")));
            Ok((file.clone(), capture))
        };
        self.files.iter().map(read).collect()
    }

    /// Searches the interleavings of one flow. Also returns the shortest one that fails.
    async fn explore_flow(
        &self,
        runner: &mut Runner,
        checks: &Checks,
        flow: &Flow,
    ) -> anyhow::Result<(FlowReport, Option<Flow>)> {
        let steps = Steps::new(flow, &runner.services, &actions(&checks.catalogue), self.rounds);
        let mut explorer = Explorer::new(runner, checks, flow, steps, self.budget).await?;
        let (start, mut bar) = (explorer.start(), Progress::new("exploring", PERMILLE.into()));
        let searched =
            search::search(&mut explorer, start, &mut |done| bar.at((done * f64::from(PERMILLE)) as u64)).await?;
        let (path, problems) = searched.failure.unwrap_or_default();
        let interleaving = explorer.interleaving(&path)?;
        let failure = (!problems.is_empty()).then(|| interleaving.to_capture(flow));
        let report = FlowReport {
            flow_id: flow.id,
            captured_state: judge::state(flow, &checks.catalogue),
            orders: searched.interleavings.all,
            failed_orders: searched.interleavings.failed,
            ended_by: searched.ended_by,
            cut_short: explorer.cut_short,
            steps_run: runner.steps_run,
            not_redone: runner.not_redone.clone(),
            problems,
            timeline: interleaving.timeline,
        };
        Ok((report, failure))
    }

    fn save(&self, failure: &Flow, source: &Capture, runner: &Runner) -> anyhow::Result<PathBuf> {
        let header = Header {
            time: clock::now(),
            selection: "the shortest order that fails".to_owned(),
            builds: runner
                .services
                .iter()
                .filter_map(|(name, it)| Some((name.clone(), it.as_ref()?.build.clone())))
                .collect(),
            pseudonyms: source.header.iter().flat_map(|header| header.pseudonyms.clone()).collect(),
            gaps: Vec::new(),
        };
        let mut output = Output::new(&self.output, header.pseudonyms.is_empty())?;
        output.add(failure)?;
        output.finish(&header).map(|_| self.output.clone())
    }
}

/// Gives an error of the sandbox its exit code, so that it is not taken for an interleaving that failed.
fn broke_down(file: &Path, error: anyhow::Error) -> anyhow::Error {
    if error.is::<Failure>() { error } else { failed(file, error.downcast().unwrap_or_else(replay::RunError::Sandbox)) }
}
