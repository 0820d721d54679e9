//! The command line, and the dispatch to its subcommands.

mod help;
mod names;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use cli_base::outcome::{EXIT_CODES, Outcome};
use cli_base::output::Format;
use client::selection::Selection;
use explore::Explore;
use futures_util::future::LocalBoxFuture;
use sandbox::network::{HOLDER_COMMAND, Holder};
use scaffold::contracts;
use scaffold::generate::{Init, New, Pull, Upgrade};
use scaffold::graph::Draw;
use scaffold::sync::SyncFiles;
use sidecar::Relay;

use crate::commands::capture::Capture;
use crate::commands::check::Check;
use crate::commands::demo::Demo;
use crate::commands::dev::Dev;
use crate::commands::digest::Digest;
use crate::commands::doctor::Doctor;
use crate::commands::erase::Erase;
use crate::commands::reconcile::Reconcile;
use crate::commands::replay::Replay;
use crate::commands::retire::Retire;
use crate::commands::run::Run;
use crate::commands::{dead, demo, flows, nats, outbox, pod, secrets, subscribers};

/// Sagamesh: create, run and operate event-driven services on PostgreSQL and NATS JetStream
#[derive(Debug, Parser)]
#[command(name = "meshctl", version, about, after_help = EXIT_CODES, max_term_width = 100)]
pub struct Cli {
    /// Print JSON instead of text
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    selection: Selection,
    #[command(subcommand)]
    verb: Verb,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
enum Verb {
    /// Create a project with example events, services and tests, or add Sagamesh to an existing application
    Init(Init),
    /// Add a service, an event or a subscriber to the project
    New(New),
    /// Generate the schemas, the catalogue, the NATS declarations and the Helm values from the code
    Sync(SyncFiles),
    /// Check the generated files, the contracts and, with a mesh, whether the project can be deployed; exits 1 if not
    Check(Check),
    /// Bring a project of an earlier release up to date: its libraries and generated files
    Upgrade(Upgrade),
    /// Run the project on this machine: NATS, PostgreSQL and the services in mesh.toml
    Dev(Dev),
    /// Start the project, send its demo requests and print each flow; exits 1 unless all flows finish or rest
    Demo(Demo),
    /// List flows, show their timelines, explain why they are stuck, and repair them
    #[command(subcommand)]
    Flows(FlowsVerb),
    /// Serve the web page that shows every flow and why it is stuck, with a JSON API and metrics
    Observer(observer::Config),
    /// Save flows of a running mesh to a file
    Capture(Capture),
    /// Replay captured flows in a private sandbox, and show the first difference
    #[command(after_help = crate::commands::replay::EXIT_CODES)]
    Replay(Replay),
    /// Run every distinct interleaving of a flow's steps on the real handlers, and race flows against each other
    #[command(after_help = explore::AFTER_HELP)]
    Explore(Explore),
    /// Draw the graph of events, publishers and subscribers
    Graph(Draw),
    /// Pull, document and list event contracts
    #[command(subcommand)]
    Contracts(Contracts),
    /// Run one service and its sidecar, as the process of a Procfile, a systemd unit or a container
    Run(Run),
    /// Print the digest of a service's sources, by which a replay knows the code that was deployed
    Digest(Digest),
    /// Deliver events to a service that is not in Rust, and publish the events that it commits
    Sidecar(Relay),
    /// Inspect and retry events that are committed but not yet published
    #[command(subcommand)]
    Outbox(outbox::Verb),
    /// Inspect, redrive and discard dead letters
    #[command(subcommand)]
    Dead(dead::Verb),
    /// Erase a personal value or a flow from the streams, the runtime's tables, the buckets and the observer
    Erase(Erase),
    /// List, pause, resume, rebuild and retire subscribers
    #[command(subcommand)]
    Subscribers(subscribers::Verb),
    /// Compare the published events with the stream, and republish those that it lost; exits 1 if any were lost or a
    /// comparison failed
    Reconcile(Reconcile),
    /// Plan, apply and diff the streams, buckets and consumers declared in nats/
    Streams(deploy::Streams),
    /// Retire a service, an event or a version; exits 1 while something deployed depends on it
    Retire(Retire),
    /// Generate the permissions and keys of the NATS users
    #[command(subcommand)]
    Nats(nats::Verb),
    /// Generate the keys, NATS users and certificates of a mesh, as Secrets for `kubectl apply` or for a server of your own
    #[command(subcommand)]
    Secrets(secrets::Verb),
    /// Subcommands that the Helm charts run in their pods
    #[command(subcommand, hide = true)]
    Pod(pod::Verb),
    /// Keep the network of a sandbox open
    #[command(name = HOLDER_COMMAND, hide = true)]
    Holder(Holder),
    /// Check a running mesh and suggest fixes; exits 1 if a check fails
    Doctor(Doctor),
    /// Print a shell completion script
    Completions {
        /// The shell
        shell: Shell,
    },
}

/// The subcommands of `flows`. Programs match on [`flows::Verb`] exhaustively, so the acts are not among its variants.
#[derive(Debug, Subcommand)]
enum FlowsVerb {
    #[command(flatten)]
    Read(flows::Verb),
    #[command(flatten)]
    Act(Box<flows::act::Verb>),
}

/// The subcommands of `contracts`.
#[derive(Debug, Clone, Subcommand)]
enum Contracts {
    /// Copy other teams' contracts into the project from a mesh, a git address or a folder, and update their types
    Pull(Pull),
    #[command(flatten)]
    Read(contracts::Verb),
}

impl Cli {
    /// Parses this process's command line, with the project's services and subscribers in any spelling that `new` takes.
    /// Exits on a usage error.
    pub fn parse_in_project() -> Self {
        let matches = help::grouped(help::without_unused_flags(Self::command())).get_matches();
        let typed = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        let Ok(Some(project)) = typed.selection.project() else { return typed };
        let command = names::Names::of(&project).respell(Self::command());
        Self::from_arg_matches(&command.get_matches()).unwrap_or(typed)
    }

    /// Runs the subcommand.
    ///
    /// # Errors
    /// Any error of the subcommand; see [`cli_base::outcome::exit_code`].
    pub async fn run(self) -> anyhow::Result<Outcome> {
        self.boxed().await
    }

    /// An `async fn` is compiled again in every crate that awaits it. Behind this box the commands are compiled once. Each has
    /// a box of its own, because a debug build would otherwise keep the futures of all commands on the stack while one runs.
    #[inline(never)]
    fn boxed(self) -> LocalBoxFuture<'static, anyhow::Result<Outcome>> {
        let format = if self.json { Format::Json } else { Format::Text };
        let selection = self.selection;
        match self.verb {
            Verb::Init(init) => Box::pin(async move { init.run(format) }),
            Verb::New(new) => Box::pin(async move { new.run(&selection, format).await }),
            Verb::Upgrade(upgrade) => Box::pin(async move { upgrade.run(&selection, format).await }),
            Verb::Sync(sync) => Box::pin(async move { sync.run(&selection, format).await }),
            Verb::Check(check) => Box::pin(async move { check.run(&selection, format).await }),
            Verb::Dev(dev) => Box::pin(async move {
                dev.refuse_address(&selection)?;
                dev.of_project(selection.project_dir()).run(selection.into_state_dir(), format).await
            }),
            Verb::Demo(demo) => Box::pin(async move { demo.of_project(selection.project_dir()).run(format).await }),
            Verb::Run(run) => Box::pin(async move { run.run(&selection).await }),
            Verb::Digest(digest) => Box::pin(async move { digest.run(&selection, format) }),
            Verb::Sidecar(sidecar) => Box::pin(async move { sidecar.run() }),
            Verb::Outbox(command) => Box::pin(async move { outbox::run(command, &selection.resolve()?, format).await }),
            Verb::Dead(command) => Box::pin(async move { dead::run(command, &selection.resolve()?, format).await }),
            Verb::Erase(erase) => Box::pin(async move { erase.run(&selection, format).await }),
            Verb::Subscribers(command) => Box::pin(async move { command.run(&selection.resolve()?, format).await }),
            Verb::Reconcile(reconcile) => Box::pin(async move { reconcile.run(&selection.resolve()?, format).await }),
            Verb::Flows(FlowsVerb::Read(command)) => {
                Box::pin(async move { command.run(&selection.resolve()?, selection.project()?.as_ref(), format).await })
            }
            Verb::Flows(FlowsVerb::Act(command)) => Box::pin(async move { command.run(&selection, format).await }),
            Verb::Observer(config) => {
                Box::pin(async move { crate::commands::observer::run(&config, &selection, format).await })
            }
            Verb::Capture(capture) => Box::pin(async move { capture.run(&selection, format).await }),
            Verb::Replay(replay) => Box::pin(async move { replay.run(&selection, format).await }),
            Verb::Explore(explore) => Box::pin(async move { explore.run(&selection, format, demo::capture_all).await }),
            Verb::Graph(draw) => Box::pin(async move { draw.run(&selection, format).await }),
            Verb::Contracts(Contracts::Pull(command)) => Box::pin(async move { command.run(&selection, format).await }),
            Verb::Contracts(Contracts::Read(command)) => Box::pin(async move { command.run(&selection, format).await }),
            Verb::Streams(streams) => {
                Box::pin(async move { streams.run(&selection.resolve()?, selection.project()?.as_ref(), format).await })
            }
            Verb::Retire(retire) => Box::pin(async move { retire.run(&selection, format).await }),
            Verb::Nats(command) => Box::pin(async move { command.run(&selection, format).await }),
            Verb::Secrets(command) => Box::pin(async move { command.run(&selection) }),
            Verb::Pod(command) => Box::pin(async move { command.run(&selection).await }),
            Verb::Holder(holder) => Box::pin(async move { holder.run() }),
            Verb::Doctor(doctor) => Box::pin(async move { doctor.run(&selection, format).await }),
            Verb::Completions { shell } => Box::pin(async move {
                clap_complete::generate(shell, &mut Self::command(), "meshctl", &mut std::io::stdout());
                Ok(Outcome::Yes)
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn an_act_needs_its_flows_and_a_reason() {
        for (line, is_accepted) in [
            ("publish Cancel A B --because why", true),
            ("publish Cancel --state stuck --data {} --because why", true),
            ("fire Expired A --key A:1 --dry-run", true),
            ("correct A --set a=1 --unset b --because why", true),
            ("publish Cancel A", false),
            ("publish Cancel --because why", false),
            ("publish Cancel A --state stuck --because why", false),
            ("publish Cancel A --data [] --because why", false),
            ("unschedule Expired --since 1h --key A --because why", false),
            ("correct A --because why", false),
            ("correct A --set phone=[masked] --because why", false),
        ] {
            let parsed = Cli::try_parse_from(["meshctl", "flows"].into_iter().chain(line.split(' ')));
            assert_eq!(parsed.is_ok(), is_accepted, "{line}: {parsed:?}");
        }
    }

    #[test]
    fn the_flags_of_nats_are_accepted_everywhere_and_shown_only_where_they_apply() {
        let parse = |line: &str| help::without_unused_flags(Cli::command()).try_get_matches_from(line.split(' '));
        for (command, shows_nats, shows_state) in [
            ("init shop", false, false),
            ("new service mails", false, false),
            ("dev", false, true),
            ("doctor", true, true),
            ("contracts pull", true, true),
        ] {
            let help = parse(&format!("meshctl {command} --help")).unwrap_err().to_string();
            assert_eq!(
                (help.contains("--nats-c"), help.contains("MESH_STATE_DIR")),
                (shows_nats, shows_state),
                "{help}"
            );
            let flags = "--nats-url a --nats-creds b --nats-ca c --nats-cert d --nats-key e --state-dir f";
            for line in [format!("meshctl {command} {flags}"), format!("meshctl {flags} {command}")] {
                assert!(Cli::from_arg_matches(&parse(&line).unwrap()).unwrap().selection.has_address_flag(), "{line}");
            }
        }
    }

    #[test]
    fn the_help_lists_each_command_once() {
        let help = help::grouped(Cli::command()).render_help().to_string();
        for command in Cli::command().get_subcommands() {
            let name = command.get_name();
            let rows = help.lines().filter(|row| row.starts_with(&format!("  {name} ")));
            assert_eq!(rows.count(), usize::from(!command.is_hide_set()), "{name}:\n{help}");
        }
    }
}
