//! `explore`: runs every distinct interleaving of a flow's steps in a replay's sandbox, and checks how each ends.
//!
//! [`search`] walks the interleavings that [`steps`] allows, with the [`explorer`] as its system. The [`executor`] remembers what each
//! step did on the rows of its service, and has the [`runner`] run a new one, on a [`database`] that is rewound to those rows.
//! [`races`] then overlaps the steps that were found.

mod calls;
mod checks;
mod database;
mod effects;
mod events;
mod executor;
mod explorer;
mod flow;
mod interleaving;
mod precedence;
mod races;
mod report;
mod runner;
mod search;
mod settings;
mod stalls;
mod steps;
mod stream_order;

use std::path::{Path, PathBuf};

use clap::Args;
use cli_base::clock;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use cli_base::signals::Signals;
use client::selection::Selection;
use project::Project;
use replay::{Capture, Flow, Header, Services};
use sandbox::contracts::{Contracts, Findings};
use sandbox::errors::{did_not_start, failed};
use sandbox::output::Output;
use sandbox::servers::{Load, Servers};
use sandbox::source::read_whole;

use checks::Checks;
use explorer::Limits;
use flow::{Exploration, Explored};
use report::Report;
use runner::Runner;

/// The exit codes section of `explore --help`.
pub const EXIT_CODES: &str = "Exit codes:
  0  nothing that was run failed
  1  an order or a race failed, the captured ending is out of reach, or --strict and something was cut short
  2  a file or the command line cannot be used
  3  the sandbox did not start, or a service in it ended";

/// The arguments of `explore`.
#[derive(Debug, Clone, Args)]
pub struct Explore {
    /// Captures [default: the flows of the demo requests in mesh.toml]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Also overlap the transactions of the flows with each other, and with those of a copy of each
    #[arg(long)]
    races: bool,
    /// Fail if anything was cut short
    #[arg(long)]
    strict: bool,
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

/// Runs the demo requests of a project, and captures their flows.
pub trait Demo: AsyncFnOnce(&Project, bool) -> anyhow::Result<Capture> {}

impl<F: AsyncFnOnce(&Project, bool) -> anyhow::Result<Capture>> Demo for F {}

impl Explore {
    /// Explores the flows and prints the report. Without files, `demo` captures them, and is told whether to build the project first.
    pub async fn run(self, selection: &Selection, format: Format, demo: impl Demo) -> anyhow::Result<Outcome> {
        if selection.has_address_flag() {
            return Err(Failure::usage("explore takes no address: it always starts a sandbox of its own"));
        }
        let (project, mut signals) = (Project::find_or_shop(selection.project_dir())?, Signals::new()?);
        let report = tokio::select! {
            report = self.explore(&project, demo) => report?,
            // Dropping the other future stops the sandbox.
            () = signals.end() => return Err(Failure::unreachable("interrupted before the search finished")),
        };
        format.print(&report)?;
        Ok(Outcome::from_answer(report.passed))
    }

    async fn explore(&self, project: &Project, demo: impl Demo) -> anyhow::Result<Report> {
        let mut checks = Checks::read(project)?;
        self.load.iter().try_for_each(|load| load.check(project))?;
        // An output that cannot be written is refused before the search, not after it.
        Output::new(&self.output, true)?;
        let captures = self.captures(project, &checks, demo).await?;
        captures.iter().flat_map(|(_, capture)| &capture.flows).for_each(|flow| checks.calls.add(flow));
        let must_build = !self.no_build && !self.files.is_empty();
        let mut servers = Servers::start(project, must_build, &self.load).await.map_err(did_not_start)?;
        let mut runner = Runner::open(&mut servers).await.map_err(did_not_start)?;
        if runner.services.is_empty() {
            return Err(Failure::usage("explore needs a service with a database, and with the runtime or a sidecar"));
        }
        checks.prepare(&mut runner).await?;
        let (mut flows, mut saved) = (Vec::new(), None);
        let limits = Limits { budget: self.budget, rounds: self.rounds };
        for (file, capture) in &captures {
            for (number, flow) in capture.flows.iter().enumerate() {
                let mut exploration = Exploration { runner: &mut runner, checks: &checks, limits };
                let explored = exploration.explore(flow, &capture.flows[..number]).await;
                let explored = explored.map_err(|error| broke_down(file, error))?;
                if let Some(failure) = explored.failure.as_ref().filter(|it| saved.is_none() && !it.events.is_empty()) {
                    saved = Some(self.save(failure, capture, &runner)?);
                }
                flows.push(explored);
            }
        }
        let races = match self.races {
            true => Some(
                races::race(&mut runner, &flows, self.budget).await.map_err(|it| broke_down("--races".as_ref(), it))?,
            ),
            false => None,
        };
        let left_out = project.services.iter().map(|it| it.name.clone()).filter(|it| !runner.services.contains_key(it));
        let report = Report { races, saved, left_out: left_out.collect(), ..Report::default() };
        Ok(self.conclude(report, flows, &checks, &runner.services))
    }

    /// Adds the flows to the report, with what none of them reached, and decides whether it passes.
    fn conclude(&self, mut report: Report, flows: Vec<Explored>, checks: &Checks, services: &Services) -> Report {
        for (service, description) in services {
            let subscribers = description.iter().flat_map(|it| &it.subscribers);
            report.subscribers_not_reached.extend(subscribers.map(|(name, _)| format!("{service}/{name}")));
        }
        let declared = checks.judge.catalogue.services.iter().flat_map(|entry| &entry.facts);
        report.events_not_reached.extend(declared.map(|event| event.event_type.qualified_name()));
        for Explored { report: flow, reached, .. } in flows {
            report.subscribers_not_reached.retain(|name| !reached.subscribers.contains(name));
            report.events_not_reached.retain(|name| !reached.events.contains(name));
            report.cut_short.extend(flow.gaps());
            report.flows.push(flow);
        }
        report.cut_short.extend(report.races.iter().flat_map(|races| races.cut_short.clone()));
        let passed = report.flows.iter().all(|flow| flow.problems.is_empty())
            && report.races.iter().all(|races| races.failed.is_empty())
            && (report.cut_short.is_empty() || !self.strict);
        Report { passed, checks: checks.files(), not_run: checks.not_run.clone(), ..report }
    }

    async fn captures(
        &self,
        project: &Project,
        checks: &Checks,
        demo: impl Demo,
    ) -> anyhow::Result<Vec<(PathBuf, Capture)>> {
        if self.files.is_empty() {
            return Ok(vec![("the demo".into(), demo(project, !self.no_build).await?)]);
        }
        let contracts = Contracts::of(project, &checks.judge.catalogue)?;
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

    fn save(&self, failure: &Flow, source: &Capture, runner: &Runner) -> anyhow::Result<PathBuf> {
        let header = Header {
            time: clock::now(),
            selection: "an order that fails".to_owned(),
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
