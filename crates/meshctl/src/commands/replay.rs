//! `replay`: runs captured flows again in a private sandbox, against the code in the working tree.

mod advice;
mod against;
mod file;
mod reads;
mod report;
mod rows;
mod standalone;
mod summary;
mod update;
mod usage;
mod verdict;
mod watched;
mod written;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use capture::{Mutations, Options};
use clap::{Args, ValueEnum};
use cli_base::clock;
use cli_base::outcome::{CannotTell, Failure, Outcome};
use cli_base::output::{Format, say};
use cli_base::signals::Signals;
use client::selection::Selection;
use client::with::With;
use project::catalogue::Catalogue;
use project::{Program, Project, programs};
use sandbox::contracts::{Contracts, Findings};
use sandbox::dump::Dump;
use sandbox::errors::{did_not_start, exit_on_signal};
use sandbox::judge::Judge;
use sandbox::load::Load;
use sandbox::network::Isolation;
use sandbox::servers::Servers;
use sandbox::source::Source;
use sandbox::stepped::SteppedMesh;

use against::Comparison;
use file::{FileReplay, LastRun};
use report::FileReport;
pub(crate) use report::Report;
use standalone::Target;
use summary::Markdown;
use verdict::{Baseline, Code, Evidence, Purpose};
use written::{baseline, written};

/// The end of `replay --help`: its notes, and the exit codes.
pub(crate) const EXIT_CODES: &str = concat!(
    include_str!("replay/help.txt"),
    "
Exit codes:
  0  the same
  1  it differs
  2  the file or the command line cannot be used
  3  the sandbox did not start, or did not become idle
  4  it cannot tell: no flow that differs is known to differ because of the code."
);

/// The arguments of `replay`.
#[derive(Debug, Clone, Default, Args)]
#[command(group = clap::ArgGroup::new("rows").multiple(true).args(["from", "load"]))]
pub(crate) struct Replay {
    /// Captures, or plain event logs: the output of `flows tail --json`, or CloudEvents in JSON
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Run only this service, and take the others' events from the file; may be repeated
    #[arg(long, value_name = "NAME")]
    service: Vec<String>,
    /// Start a service on this dump of its database, from `pg_dump --format=custom`; may be repeated
    #[arg(long, value_name = "SERVICE=DUMP")]
    from: Vec<Dump>,
    /// Say whether this is the code that ran the flows, where the digest of its sources cannot
    #[arg(long, value_enum)]
    code: Option<Code>,
    /// Run this SQL in a service's database first, for one that does not export its state; may be repeated
    #[arg(long, value_name = "SERVICE=FILE.sql")]
    load: Vec<Load>,
    /// Start nothing; only check that the file is complete and that the current contracts can read it
    #[arg(long, conflicts_with_all = ["mutate", "times", "keep", "update", "load", "from"])]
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
    /// Write a copy that needs no dump: with the few rows that the flows need, and stand-ins for the values that they do not
    #[arg(long, value_name = "FILE", requires = "rows", conflicts_with_all = ["dry", "mutate", "times", "keep", "service", "markdown", "against"])]
    standalone: Option<PathBuf>,
    /// Do not ask before real values are written into that copy
    #[arg(long, requires = "standalone")]
    yes: bool,
    /// Print only the summary of the differences, as Markdown for a pull request
    #[arg(long, conflicts_with_all = ["dry", "mutate", "keep"])]
    markdown: bool,
    /// First reproduce the flows with the project in this folder, such as another checkout; also compare the rows that they write
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["dry", "mutate", "update", "markdown"])]
    against: Option<PathBuf>,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
    #[command(flatten)]
    network: Isolation,
    #[command(flatten)]
    with: With,
    /// Whether the file is deleted after the replay, so that nothing is worth noting in it.
    #[arg(skip)]
    is_temporary: bool,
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
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        if self.markdown && format == Format::Json {
            return Err(Failure::usage("give either --markdown or --json"));
        }
        if selection.has_address_flag() {
            return Err(Failure::usage("replay takes no address: it always starts a sandbox of its own"));
        }
        let project = self.with.project(selection.project_dir())?;
        let mut signals = Signals::new()?;
        let exit = exit_on_signal()?;
        let (mut report, kept) = tokio::select! {
            replayed = self.replay(&project, format) => replayed?,
            // Dropping the other future stops the sandbox.
            () = signals.end() => return Err(Failure::unreachable("interrupted before the replay finished")),
        };
        drop(exit);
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
        Ok(Self {
            files: vec![file.to_owned()],
            no_build: true,
            is_temporary: true,
            network: Isolation::without_asking(),
            ..Self::default()
        }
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
        if self.files.len() > 1 && (self.keep || self.standalone.is_some()) {
            return Err(Failure::usage(format!("--{} takes one file", if self.keep { "keep" } else { "standalone" })));
        }
        let judge = Judge::of(project)?;
        let running = self.running(project)?;
        let files = self.read_files(project, &judge, format)?;
        if self.dry {
            return Ok((Report::dry(files.into_iter().map(|(report, _)| report).collect()), None));
        }
        let target = self.standalone.as_deref().zip(files.first());
        let mut target = target
            .map(|(path, (report, source))| Target::new(path, (source, report.flow_count), project, self.yes))
            .transpose()?;
        let sources = Vec::from_iter(files.iter().map(|(_, source)| source));
        let options = self.options(&judge.catalogue, 0);
        let (mut servers, rows, baselines) = self.start(&running, &sources, &options).await.map_err(did_not_start)?;
        let mut reports = Vec::new();
        let mut last = LastRun::default();
        let mut baselines = baselines.into_iter();
        let mut standalone = None;
        let first_seed = self.seed.unwrap_or_else(|| clock::draw_id().as_u64_pair().1 % 1_000_000);
        for (mut report, source) in files {
            drop(last.mesh.take());
            let mut evidence = Evidence::new(self.code, servers.inputs(), source.header.as_ref(), baselines.next());
            evidence.purpose = self.purpose(&source);
            let runs =
                (0..self.times.unwrap_or(1)).map(|it| self.options(&judge.catalogue, first_seed.wrapping_add(it)));
            let replay = FileReplay { source: &source, judge: &judge, evidence, keeps_flows: target.is_some(), format };
            last = replay.run(&mut servers, runs.collect(), &mut report).await?;
            match (target.take(), last.mesh.take_if(|_| self.standalone.is_some())) {
                (Some(target), Some(mesh)) if report.passed => {
                    let mut empty =
                        Servers::start(&running, false, &[], &[], &self.network).await.map_err(did_not_start)?;
                    let flows = std::mem::take(&mut last.flows);
                    standalone = Some(
                        target
                            .write((&source, flows), mesh, [&mut servers, &mut empty], &options, report.updated)
                            .await?,
                    );
                }
                (Some(_), _) => say(
                    "no file that stands alone was written: reproduce the flow first, or accept its result with --update",
                ),
                (None, _) if report.updated && !self.from.is_empty() => {
                    say(format_args!("warning: {} can now hold real values of the dump", source.path.display()));
                }
                (None, _) => {}
            }
            reports.push(report);
        }
        let mut report = Report::new(reports).with_rows(rows);
        report.standalone = standalone;
        Ok((report, last.mesh.filter(|_| self.keep).map(|mesh| (mesh, servers))))
    }

    /// Checks each file, and begins its report.
    fn read_files(
        &self,
        project: &Project,
        judge: &Judge,
        format: Format,
    ) -> anyhow::Result<Vec<(FileReport, Source)>> {
        let contracts = Contracts::of(project, &judge.catalogue)?;
        let mut files = Vec::new();
        for path in &self.files {
            let source = Source::open(path)?;
            self.check(&source)?;
            let mut report = FileReport::new(&source, format);
            let mut findings = Findings::default();
            let mut undeclared = 0;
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
        Ok(files)
    }

    fn purpose(&self, source: &Source) -> Purpose {
        let is_writable = source.path.metadata().is_ok_and(|file| file.is_file() && !file.permissions().readonly());
        if self.update {
            Purpose::Update
        } else if self.standalone.is_some() {
            Purpose::StandAlone
        } else if source.header.is_some() && is_writable && !self.is_temporary {
            Purpose::Note
        } else {
            Purpose::Report
        }
    }

    /// Refuses a file that does not go with the options.
    fn check(&self, source: &Source) -> anyhow::Result<()> {
        let problem = match &source.header {
            None if self.update => "is a plain event log; --update takes a capture",
            Some(header) if !header.pseudonyms.is_empty() && !self.from.is_empty() => {
                "has pseudonyms, which match no row of a dump: capture the flow again with --raw"
            }
            _ => return Ok(()),
        };
        Err(Failure::usage(format!("{} {problem}", source.path.display())))
    }

    /// Starts the servers. With `--against`, the other build runs first, and gives each file a baseline.
    async fn start(
        &self,
        running: &Project,
        sources: &[&Source],
        options: &Options,
    ) -> anyhow::Result<(Servers, Option<Comparison>, Vec<Baseline>)> {
        let start =
            async |project| Servers::start(project, !self.no_build, &self.from, &self.load, &self.network).await;
        let Some(folder) = &self.against else { return Ok((start(running).await?, None, Vec::new())) };
        let other = self.running(&Project::load(folder)?.with(&self.with.folders)?)?;
        if other.root == running.root || (self.no_build && share_binaries(&running.alone(), &other.alone()).await?) {
            return Err(Failure::usage(format!("--against {} would run the same programs", folder.display())));
        }
        // The other project is done before this one is built, since the two may share a target directory.
        let mut servers = Servers::start(&other, !self.no_build, &self.from, &self.load, &self.network).await?;
        let mut theirs = Vec::new();
        let mut baselines = Vec::new();
        for source in sources {
            let (rows, reproduced) = baseline(&mut servers, source, options).await?;
            theirs.push(rows);
            baselines.push(reproduced);
        }
        drop(servers);
        let mut servers = start(running).await?;
        let mut comparison = Comparison::new(folder.clone());
        for (source, theirs) in sources.iter().zip(&theirs) {
            comparison.add(theirs, &written(&mut servers, source, options, |_, _, _| ()).await?);
        }
        Ok((servers, Some(comparison), baselines))
    }

    /// The project reduced to the services that `--service` selects.
    fn running(&self, project: &Project) -> anyhow::Result<Project> {
        self.service.iter().try_for_each(|name| project.service(name).map(drop))?;
        let names = project.services.iter().map(|service| service.name.clone());
        let others: Vec<String> =
            names.filter(|name| !self.service.is_empty() && !self.service.contains(name)).collect();
        let running = project.clone().without(&others)?;
        self.load.iter().try_for_each(|load| load.check(&running))?;
        let mut restored = BTreeSet::new();
        for dump in &self.from {
            dump.check(&running)?;
            if !restored.insert(dump.service()) {
                return Err(Failure::usage(format!("--from names {} twice", dump.service())));
            }
        }
        Ok(running)
    }

    fn options(&self, catalogue: &Catalogue, seed: u64) -> Options {
        let has = |mutation| self.mutate.contains(&mutation);
        let duplicate = has(Mutation::Duplicate);
        let reorder = has(Mutation::Reorder);
        let crash = has(Mutation::Crash);
        let mutations = (!self.mutate.is_empty()).then_some(Mutations { duplicate, reorder, crash, seed });
        Options { actions: catalogue.actions(), mutations }
    }
}

/// Whether two projects find a Cargo binary at the same path.
async fn share_binaries(one: &Project, other: &Project) -> anyhow::Result<bool> {
    let ours = programs::find(one).await?;
    let theirs = programs::find(other).await?;
    let mut binaries = ours.iter().filter(|launch| matches!(launch.service.program, Program::Cargo(_)));
    Ok(binaries.any(|binary| theirs.iter().any(|it| it.serve == binary.serve)))
}
