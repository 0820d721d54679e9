#![doc = include_str!("../README.md")]

mod beginnings;
mod calls;
mod checklist;
mod checks;
mod command;
mod coverage;
mod database;
mod effects;
mod events;
mod executor;
mod explorer;
mod finding;
mod flow;
mod interleaving;
mod precedence;
mod progress;
mod races;
mod report;
mod rollback;
mod rows;
mod run;
mod runner;
mod schedules;
mod search;
mod sequence;
mod settings;
mod stalls;
mod steps;
mod stream_order;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use capture::Capture;
use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use cli_base::signals::Signals;
use client::selection::Selection;
use client::with::With;
use project::Project;
use sandbox::load::Load;
use sandbox::network::{Isolation, Network};
use tokio_util::task::AbortOnDropHandle;

use command::Command;
use progress::Status;

/// How long the search has after an interrupt to end its step and to sum up what it has found.
const SUMS_UP_WITHIN: Duration = Duration::from_secs(3);

/// The end of `explore --help`.
pub const AFTER_HELP: &str = include_str!("help.txt");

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
    /// How often scheduled events of one type and key fire in an interleaving, which bounds a recurring flow
    #[arg(long, value_name = "N", default_value_t = 1)]
    rounds: usize,
    /// Run this SQL in a service's database before the demo requests, and before a flow is explored; may be repeated
    #[arg(long, value_name = "SERVICE=FILE.sql")]
    load: Vec<Load>,
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
    #[command(flatten)]
    network: Isolation,
    #[command(flatten)]
    with: With,
}

/// Runs the demo requests of a project, and captures their flows. It is told whether to build the project first.
pub trait Demo: AsyncFnOnce(&Project, bool, DemoSandbox) -> anyhow::Result<Capture> {}

impl<F: AsyncFnOnce(&Project, bool, DemoSandbox) -> anyhow::Result<Capture>> Demo for F {}

/// The surroundings in which the demo requests run.
#[derive(Debug, Clone)]
pub struct DemoSandbox {
    /// The only outside calls that are made, as `<service>/<subscriber>`.
    pub real_calls: BTreeSet<String>,
    /// The network of the services that make none.
    pub network: Network,
    /// The rows that the requests find.
    pub loads: Vec<Load>,
}

impl DemoSandbox {
    /// The network in which a service runs.
    pub fn network_of(&self, service: &str) -> Network {
        let makes_calls =
            self.real_calls.iter().any(|call| call.split_once('/').is_some_and(|(own, _)| own == service));
        if makes_calls { Network::default() } else { self.network.clone() }
    }
}

impl Explore {
    /// Explores the flows and prints the report. Without files, `demo` captures them.
    ///
    /// # Errors
    /// A usage error for a mistake in a file or an argument; unreachable if the sandbox fails, or after an interrupt.
    pub async fn run(self, selection: &Selection, format: Format, demo: impl Demo) -> anyhow::Result<Outcome> {
        if selection.has_address_flag() {
            return Err(Failure::usage("explore takes no address: it always starts a sandbox of its own"));
        }
        let project = self.with.project(selection.project_dir())?;
        let status = Status::default();
        let mut command = Command::new(&self, &project, status.clone())?;
        // This may ask a question, which the status must not overwrite.
        self.network.network().await?;
        // These are tasks of their own, because the search can compute for long without waiting for anything.
        let printing = AbortOnDropHandle::new(tokio::spawn(status.clone().keep_printing()));
        let interrupted = AbortOnDropHandle::new(tokio::spawn(wait_for_interrupt(Signals::new()?, status.clone())));
        tokio::select! {
            // A signal from the terminal also reaches a build that is running, whose error is then of no interest.
            ran = command.run(demo) => ran.or_else(|error| if status.is_interrupted() { Ok(()) } else { Err(error) })?,
            // Dropping the other future stops the sandbox.
            _ = interrupted => {}
        }
        drop(printing);
        let report = command.into_report();
        format.print(&report)?;
        if status.is_interrupted() {
            return Err(Failure::unreachable("interrupted before the search finished"));
        }
        Ok(Outcome::from_answer(report.passed))
    }
}

/// Tells the search of a signal, and returns once the search has had its time to end.
async fn wait_for_interrupt(mut signals: Signals, status: Status) {
    signals.end().await;
    status.interrupt();
    tokio::time::sleep(SUMS_UP_WITHIN).await;
}
