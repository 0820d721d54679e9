//! `replay`: runs captured flows again in a private sandbox, against the code in the working tree.

mod against;
mod reads;
mod report;
mod summary;
mod usage;
mod watched;
mod written;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use cli_base::clock;
use cli_base::outcome::{CannotTell, Failure, Outcome};
use cli_base::output::{Format, Progress};
use cli_base::signals::Signals;
use client::selection::Selection;
use client::with::With;
use project::catalogue::Catalogue;
use project::{Program, Project, programs};
use replay::{Flow, FlowReport, Header, Mutations, Options, Replayed, Sandbox, Services};
use sandbox::contracts::{Contracts, Findings};
use sandbox::errors::{did_not_start, failed};
use sandbox::judge::Judge;
use sandbox::output::Output;
use sandbox::servers::{Load, Servers};
use sandbox::source::Source;
use sandbox::stepped::SteppedMesh;

use against::Comparison;
pub(crate) use report::Report;
use report::{FailedRun, FileReport, Run};
use summary::Markdown;
use watched::Watched;
use written::written;

/// The end of `replay --help`: its notes, and the exit codes.
pub const EXIT_CODES: &str = concat!(
    include_str!("replay/help.txt"),
    "
Exit codes:
  0  the same
  1  it differs
  2  the file or the command line cannot be used
  3  the sandbox did not start, or did not become idle
  4  it cannot tell: each flow that differs lacks something in the capture. A plain event log, and
     a capture of release 0.3.0 or before, end with 1 then"
);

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
    /// Print only the summary of the differences, as Markdown for a pull request
    #[arg(long, conflicts_with_all = ["dry", "mutate", "keep"])]
    markdown: bool,
    /// Also compare the rows that each flow writes with those of the project in this folder, such as another checkout
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["dry", "mutate", "update", "markdown"])]
    against: Option<PathBuf>,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
    #[command(flatten)]
    with: With,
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
    /// A usage error for an invalid file; unreachable for a sandbox that does not start or become idle; [`CannotTell`] if only
    /// flows with an incomplete capture differ.
    pub async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        if self.markdown && format == Format::Json {
            return Err(Failure::usage("give either --markdown or --json"));
        }
        if selection.has_address_flag() {
            return Err(Failure::usage("replay takes no address: it always starts a sandbox of its own"));
        }
        let project = self.with.project(selection.project_dir())?;
        let mut signals = Signals::new()?;
        let (mut report, kept) = tokio::select! {
            replayed = self.replay(&project, format) => replayed?,
            // Dropping the other future stops the sandbox.
            () = signals.end() => return Err(Failure::unreachable("interrupted before the replay finished")),
        };
        let state = match &kept {
            Some((mesh, servers)) => {
                let (running, lock) = servers.announce(mesh).await?;
                report.sandbox = Some(running);
                Some(lock)
            }
            None => None,
        };
        if self.markdown { format.print(&Markdown(&report.summary)) } else { format.print(&report) }?;
        if state.is_some() {
            signals.end().await;
        }
        if report.cannot_tell() {
            return Err(CannotTell("whether the code behaves differently".to_owned()).into());
        }
        Ok(Outcome::from_answer(report.passed))
    }

    /// Replays one file with default options, using existing binaries.
    pub(crate) async fn of_file(file: &Path, project: &Project) -> anyhow::Result<Report> {
        Ok(Self { files: vec![file.to_owned()], no_build: true, ..Self::default() }
            .replay(project, Format::Json)
            .await?
            .0)
    }

    /// Reads all files before starting anything, then replays them. With `--keep`, also returns the sandbox.
    async fn replay(
        &self,
        project: &Project,
        format: Format,
    ) -> anyhow::Result<(Report, Option<(SteppedMesh, Servers)>)> {
        if self.keep && self.files.len() > 1 {
            return Err(Failure::usage("--keep takes one file"));
        }
        let judge = Judge::of(project)?;
        let running = self.running(project)?;
        let contracts = Contracts::of(project, &judge.catalogue)?;
        let mut files = Vec::new();
        for path in &self.files {
            let source = Source::open(path)?;
            if self.update && source.header.is_none() {
                return Err(Failure::usage(format!(
                    "{} is a plain event log; --update takes a capture",
                    path.display()
                )));
            }
            let (mut report, mut findings, mut undeclared) = (FileReport::new(&source, format), Findings::default(), 0);
            for part in source.parts()? {
                let part = part?;
                report.add_part(&part);
                findings = contracts.check(path, &part, findings)?;
                undeclared +=
                    part.flows.iter().filter(|it| !self.mutate.is_empty() && judge.flows(it).is_empty()).count();
            }
            report.add_findings(findings);
            if undeclared > 0 {
                report
                    .gaps
                    .push(format!("no declaration says how {undeclared} of the flows end: only dead letters count"));
            }
            files.push((report, source));
        }
        if self.dry {
            return Ok((Report::dry(files.into_iter().map(|(report, _)| report).collect()), None));
        }
        let sources = Vec::from_iter(files.iter().map(|(_, source)| source));
        let (mut servers, rows) =
            self.start(&running, &sources, &self.options(&judge.catalogue, 0)).await.map_err(did_not_start)?;
        let (mut reports, mut last) = (Vec::new(), None);
        for (mut report, source) in files {
            drop(last.take());
            last = self.replay_file(&mut servers, &judge, &source, &mut report).await?;
            reports.push(report);
        }
        Ok((Report::new(reports).with_rows(rows), last.filter(|_| self.keep).map(|mesh| (mesh, servers))))
    }

    /// Starts the servers. With `--against`, compares the rows first.
    async fn start(
        &self,
        running: &Project,
        sources: &[&Source],
        options: &Options,
    ) -> anyhow::Result<(Servers, Option<Comparison>)> {
        let Some(folder) = &self.against else {
            return Ok((Servers::start(running, !self.no_build, &self.load).await?, None));
        };
        let other = self.running(&Project::load(folder)?.with(&self.with.folders)?)?;
        if other.root == running.root || (self.no_build && share_binaries(&running.alone(), &other.alone()).await?) {
            return Err(Failure::usage(format!("--against {} would run the same programs", folder.display())));
        }
        // The other project is done before this one is built, since the two may share a target directory.
        let (mut servers, mut theirs) = (Servers::start(&other, !self.no_build, &self.load).await?, Vec::new());
        for source in sources {
            let first = written(&mut servers, source, options).await?;
            theirs.push([first, written(&mut servers, source, options).await?]);
        }
        drop(servers);
        let mut servers = Servers::start(running, !self.no_build, &self.load).await?;
        let mut comparison = Comparison::new(folder.clone());
        for (source, theirs) in sources.iter().zip(&theirs) {
            comparison.add(theirs, &written(&mut servers, source, options).await?);
        }
        Ok((servers, Some(comparison)))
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
        judge: &Judge,
        source: &Source,
        report: &mut FileReport,
    ) -> anyhow::Result<Option<SteppedMesh>> {
        let times = self.times.unwrap_or(1);
        let first_seed = self.seed.unwrap_or_else(|| clock::draw_id().as_u64_pair().1 % 1_000_000);
        let mut progress = Progress::new("replaying", times * report.flow_count as u64);
        let (mut done, mut last) = (0, None);
        for number in 0..times {
            drop(last.take());
            let mesh = last.insert(servers.open().await.map_err(did_not_start)?);
            let options = self.options(&judge.catalogue, first_seed.wrapping_add(number));
            let may_lack_rows = self.mutate.is_empty() && !source.header.as_ref().is_some_and(Header::is_from_replay);
            let services = if may_lack_rows { servers.services_without_load() } else { Vec::new() };
            let mut mesh = Watched::new(mesh, servers, services).await.map_err(|error| did_not_start(error.into()))?;
            let mut run = report.begin_run(options.mutations.map(|mutations| mutations.seed));
            let mut update =
                source.header.clone().filter(|_| self.update).map(|it| Update::new(source, it)).transpose()?;
            for part in source.parts()? {
                for flow in &part?.flows {
                    mesh.begin_flow();
                    let replayed =
                        replay::run(&mut mesh, flow, &options).await.map_err(|error| failed(&source.path, error))?;
                    assess(&mut run, source, (flow, &replayed), judge, &mut mesh).await?;
                    if let Some(update) = &mut update {
                        update.add(&replayed.into_expectation(flow, mesh.services()))?;
                    }
                    done += 1;
                    progress.at(done);
                }
            }
            report.add_run(run);
            if let Some(update) = update.filter(|_| !report.passed) {
                update.finish(mesh.services())?;
                (report.updated, report.passed) = (true, true);
            }
        }
        Ok(last)
    }

    fn options(&self, catalogue: &Catalogue, seed: u64) -> Options {
        let has = |mutation| self.mutate.contains(&mutation);
        let (duplicate, reorder, crash) = (has(Mutation::Duplicate), has(Mutation::Reorder), has(Mutation::Crash));
        let mutations = (!self.mutate.is_empty()).then_some(Mutations { duplicate, reorder, crash, seed });
        Options { actions: catalogue.actions(), mutations }
    }
}

/// Whether two projects find a Cargo binary at the same path.
async fn share_binaries(one: &Project, other: &Project) -> anyhow::Result<bool> {
    let (ours, theirs) = (programs::find(one).await?, programs::find(other).await?);
    let mut binaries = ours.iter().filter(|launch| matches!(launch.service.program, Program::Cargo(_)));
    Ok(binaries.any(|binary| theirs.iter().any(|it| it.serve == binary.serve)))
}

/// Adds a flow to its run. A mutated run is judged by the flow's declaration, and any other by its capture.
async fn assess(
    run: &mut Run,
    source: &Source,
    (captured, replayed): (&Flow, &Replayed),
    judge: &Judge,
    mesh: &mut Watched<'_>,
) -> sqlx::Result<()> {
    if let Some(seed) = run.seed {
        let problems = judge.problems(captured, &replayed.flow, mesh.services());
        if !problems.is_empty() {
            run.failed.push(FailedRun { seed, flow_id: captured.id, problems, steps: replayed.steps.clone() });
        }
    } else {
        let mut report = FlowReport::new(captured, source.header.as_ref(), replayed, mesh.services());
        report.captured_state = judge.state(captured);
        report.replayed_state = judge.state(&replayed.flow);
        if let Some(first) = report.differences.first().filter(|_| report.missing.is_empty()) {
            report.missing = mesh.missing_rows(captured, first).await?;
        }
        run.add(&source.path, report);
    }
    Ok(())
}

/// The new content of a file, for `--update`. It replaces the file only when it is finished.
struct Update<'a> {
    file: &'a Path,
    header: Header,
    output: Output,
}

impl<'a> Update<'a> {
    fn new(source: &'a Source, header: Header) -> anyhow::Result<Self> {
        Ok(Self { file: &source.path, output: Output::new(&source.path, header.pseudonyms.is_empty())?, header })
    }

    fn add(&mut self, expected: &Flow) -> anyhow::Result<()> {
        let (file, flow) = (self.file.display(), expected.id);
        anyhow::ensure!(
            !expected.events.is_empty(),
            "{file} was not updated: flow {flow} no longer has any event, so it would test nothing"
        );
        self.output.add(expected)
    }

    fn finish(mut self, services: &Services) -> anyhow::Result<()> {
        let stepped = services.iter().filter_map(|(name, it)| Some((name.clone(), it.as_ref()?.build.clone())));
        self.header.builds.extend(stepped);
        self.header.add_writer(Header::BY_REPLAY);
        self.output.finish(&self.header).map(drop)
    }
}
