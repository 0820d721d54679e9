//! `replay`: runs captured flows again in a private sandbox, against the code in the working tree.

mod contracts;
mod judge;
mod report;
mod sandbox;
mod stepped;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use replay::{Capture, FlowReport, Mutations, Options, Replayed, RunError, Sandbox};

use crate::base::clock;
use crate::base::outcome::{Failure, Outcome};
use crate::base::output::{Format, Progress};
use crate::client::selection::Selection;
use crate::commands::capture::output::Output;
use crate::commands::dev::Signals;
use crate::project::Project;
use crate::project::catalogue::Catalogue;
pub(crate) use report::Report;
use report::{FailedRun, FileReport};
use sandbox::{Load, Servers};
use stepped::SteppedMesh;

/// The exit codes section of `replay --help`.
pub const EXIT_CODES: &str = "Exit codes:
  0  the same
  1  it differs
  2  the file or the command line cannot be used
  3  the sandbox did not start, or did not become idle";

/// The arguments of `replay`.
#[derive(Debug, Clone, Default, Args)]
pub struct Replay {
    /// Captures, or plain event logs: the output of `flows tail --json`, or CloudEvents in JSON
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Run only this service, and take the others' events from the file; may be repeated
    #[arg(long, value_name = "NAME")]
    service: Vec<String>,
    /// Run this SQL in a service's database first, for one that does not export its state; may be repeated
    #[arg(long, value_name = "SERVICE=FILE.sql")]
    load: Vec<Load>,
    /// Start nothing; only check that the file is complete and that the current contracts can read it
    #[arg(long, conflicts_with_all = ["mutate", "times", "keep", "update", "load"])]
    dry: bool,
    /// Inject a fault; each run must still reach a terminal event, with no step outstanding and no dead letter
    #[arg(long, value_enum, value_delimiter = ',', value_name = "HOW")]
    mutate: Vec<Mutation>,
    /// The seed of the first mutated run; each further run adds one [default: random]
    #[arg(long, value_name = "N", requires = "mutate")]
    seed: Option<u64>,
    /// The number of runs of each file, each in a fresh sandbox [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    times: Option<u64>,
    /// Leave the sandbox up after the report, until Ctrl-C
    #[arg(long, conflicts_with = "times")]
    keep: bool,
    /// Write the replay's results into the file, as the new expected results
    #[arg(long, conflicts_with_all = ["mutate", "times", "service"])]
    update: bool,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mutation {
    /// Deliver every event twice
    Duplicate,
    /// Deliver events in a different order
    Reorder,
    /// Kill a service in the middle of a step
    Crash,
}

impl Replay {
    /// Replays the files and prints the report.
    ///
    /// # Errors
    /// A usage error for an invalid file; unreachable for a sandbox that does not start or become idle.
    pub async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        if selection.has_address_flag() {
            return Err(Failure::usage("replay takes no address: it always starts a sandbox of its own"));
        }
        let project = Project::find_or_shop(selection.project_dir())?;
        let mut signals = Signals::new()?;
        let (mut report, kept) = tokio::select! {
            replayed = self.replay(&project) => replayed?,
            // Dropping the other future stops the sandbox.
            () = signals.end() => return Err(Failure::unreachable("interrupted before the replay finished")),
        };
        let state = match &kept {
            Some((mesh, servers)) => Some(servers.announce(mesh, &mut report).await?),
            None => None,
        };
        format.print(&report)?;
        if state.is_some() {
            signals.end().await;
        }
        Ok(Outcome::from_answer(report.passed))
    }

    /// Replays one file with default options, using existing binaries.
    pub(crate) async fn of_file(file: &Path, project: &Project) -> anyhow::Result<Report> {
        Ok(Self { files: vec![file.to_owned()], no_build: true, ..Self::default() }.replay(project).await?.0)
    }

    /// Reads all files before starting anything, then replays them. With `--keep`, also returns the sandbox.
    async fn replay(&self, project: &Project) -> anyhow::Result<(Report, Option<(SteppedMesh, Servers)>)> {
        if self.keep && self.files.len() > 1 {
            return Err(Failure::usage("--keep takes one file"));
        }
        let (catalogue, running) = (project.catalogue()?, self.running(project)?);
        let contracts = contracts::Contracts::of(project, &catalogue)?;
        let mut files = Vec::new();
        for path in &self.files {
            let capture =
                replay::file::read(path).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
            if self.update && capture.header.is_none() {
                return Err(Failure::usage(format!(
                    "{} is a plain event log; --update takes a capture",
                    path.display()
                )));
            }
            files.push((FileReport::new(path, &capture, contracts.check(path, &capture)?), capture));
        }
        if self.dry {
            return Ok((Report::dry(files.into_iter().map(|(report, _)| report).collect()), None));
        }
        let mut servers = Servers::start(&running, !self.no_build, &self.load).await.map_err(did_not_start)?;
        let (mut reports, mut last) = (Vec::new(), None);
        for (mut report, capture) in files {
            drop(last.take());
            last = self.replay_file(&mut servers, &catalogue, &capture, &mut report).await?;
            reports.push(report);
        }
        Ok((Report::new(reports), last.filter(|_| self.keep).map(|mesh| (mesh, servers))))
    }

    /// The project reduced to the services that `--service` selects.
    fn running(&self, project: &Project) -> anyhow::Result<Project> {
        self.service.iter().try_for_each(|name| project.service(name).map(drop))?;
        let names = project.services.iter().map(|service| service.name.clone());
        let others: Vec<String> =
            names.filter(|name| !self.service.is_empty() && !self.service.contains(name)).collect();
        let running = project.clone().without(&others)?;
        self.load.iter().try_for_each(|load| load.check(&running))?;
        Ok(running)
    }

    /// Performs all runs of one file. Returns the mesh of the last run.
    async fn replay_file(
        &self,
        servers: &mut Servers,
        catalogue: &Catalogue,
        capture: &Capture,
        report: &mut FileReport,
    ) -> anyhow::Result<Option<SteppedMesh>> {
        let times = self.times.unwrap_or(1);
        let first_seed = self.seed.unwrap_or_else(|| clock::draw_id().as_u64_pair().1 % 1_000_000);
        let mut progress = Progress::new("replaying", times * capture.flows.len() as u64);
        let (mut done, mut last) = (0, None);
        let undeclared = capture.flows.iter().filter(|flow| !judge::is_declared(flow, catalogue)).count();
        if undeclared > 0 && !self.mutate.is_empty() {
            report
                .gaps
                .push(format!("flows.json does not say how {undeclared} of the flows end: only dead letters count"));
        }
        for run in 0..times {
            drop(last.take());
            let mesh = last.insert(servers.open().await.map_err(did_not_start)?);
            let options = self.options(catalogue, first_seed.wrapping_add(run));
            let mut flows = Vec::new();
            for flow in &capture.flows {
                flows.push(replay::run(mesh, flow, &options).await.map_err(|error| failed(&report.file, error))?);
                done += 1;
                progress.at(done);
            }
            match options.mutations {
                Some(Mutations { seed, .. }) => {
                    report.add_mutated_run(seed, judge_all(capture, &flows, catalogue, mesh, seed));
                }
                None => report.add_run(compare_all(capture, &flows, catalogue, mesh)),
            }
            if self.update && !report.passed {
                update(&report.file, capture, flows, mesh)?;
                (report.updated, report.passed) = (true, true);
            }
        }
        Ok(last)
    }

    fn options(&self, catalogue: &Catalogue, seed: u64) -> Options {
        let has = |mutation| self.mutate.contains(&mutation);
        let (duplicate, reorder, crash) = (has(Mutation::Duplicate), has(Mutation::Reorder), has(Mutation::Crash));
        let actions = catalogue
            .services
            .iter()
            .flat_map(|entry| entry.actions.iter().map(|action| format!("{}/{}", entry.service, action.name)));
        let mutations = (!self.mutate.is_empty()).then_some(Mutations { duplicate, reorder, crash, seed });
        Options { actions: actions.collect(), mutations }
    }
}

fn compare_all(capture: &Capture, flows: &[Replayed], catalogue: &Catalogue, mesh: &SteppedMesh) -> Vec<FlowReport> {
    let compare = |(captured, replayed): (&replay::Flow, &Replayed)| {
        let mut report = FlowReport::new(captured, capture.header.as_ref(), replayed, mesh.services());
        report.captured_state = judge::state(captured, catalogue);
        report.replayed_state = judge::state(&replayed.flow, catalogue);
        report
    };
    capture.flows.iter().zip(flows).map(compare).collect()
}

fn judge_all(
    capture: &Capture,
    flows: &[Replayed],
    catalogue: &Catalogue,
    mesh: &SteppedMesh,
    seed: u64,
) -> Vec<FailedRun> {
    let judge = |(captured, replayed): (&replay::Flow, &Replayed)| {
        let problems = judge::problems(captured, &replayed.flow, catalogue, mesh.services());
        (!problems.is_empty()).then(|| FailedRun {
            seed,
            flow_id: captured.id,
            problems,
            steps: replayed.steps.clone(),
        })
    };
    capture.flows.iter().zip(flows).filter_map(judge).collect()
}

fn update(file: &Path, capture: &Capture, flows: Vec<Replayed>, mesh: &SteppedMesh) -> anyhow::Result<()> {
    let Some(mut header) = capture.header.clone() else { return Ok(()) };
    let stepped = mesh.services().iter().filter_map(|(name, it)| Some((name.clone(), it.as_ref()?.build.clone())));
    header.builds.extend(stepped);
    let mut output = Output::new(file, header.pseudonyms.is_empty())?;
    for (captured, replayed) in capture.flows.iter().zip(flows) {
        if replayed.flow.events.is_empty() {
            let (file, flow) = (file.display(), captured.id);
            anyhow::bail!("{file} was not updated: flow {flow} no longer has any event, so it would test nothing");
        }
        output.add(&replayed.into_expectation(captured, mesh.services()))?;
    }
    output.finish(&header).map(drop)
}

/// Wraps a start-up error as unreachable. A usage error is passed through unchanged.
fn did_not_start(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref() {
        Some(Failure::Usage(_)) => error,
        _ => Failure::unreachable(format!("the sandbox did not start: {error:#}")),
    }
}

fn failed(file: &Path, error: RunError<anyhow::Error>) -> anyhow::Error {
    match error {
        RunError::State(..) => Failure::usage(format!("{}: {error}", file.display())),
        other => Failure::unreachable(format!("{}: the sandbox did not become idle: {other}", file.display())),
    }
}
