//! The command line as `clap` reads it.

use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;

use crate::base::outcome::{EXIT_CODES, Outcome};
use crate::base::output::Format;
use crate::client::selection::Selection;
use crate::commands::capture::Capture;
use crate::commands::demo::Demo;
use crate::commands::dev::Dev;
use crate::commands::doctor::Doctor;
use crate::commands::graph::Draw;
use crate::commands::reconcile::Reconcile;
use crate::commands::replay::Replay;
use crate::commands::scaffold::{Init, New};
#[cfg(feature = "shop")]
use crate::commands::shop::load::Load;
#[cfg(feature = "shop")]
use crate::commands::shop::order::PlaceOrder;
use crate::commands::sync::SyncFiles;
use crate::commands::{contracts, dead, flows, nats, outbox, streams};

/// The command line of the mesh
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

/// What to do.
#[derive(Debug, Subcommand)]
enum Verb {
    /// Create a project: example events and services, with tests
    Init(Init),
    /// Add a service, an event or a subscriber to the project
    New(New),
    /// Write the schemas, the catalogue, the NATS declarations and the Helm values that follow from the code
    Sync(SyncFiles),
    /// Run the project on this machine: servers, databases and the services of mesh.toml
    Dev(Dev),
    /// Start the project, send its demo requests and print each flow; ends with 1 unless all finish
    Demo(Demo),
    /// Place an order
    #[cfg(feature = "shop")]
    Order(PlaceOrder),
    /// Orders at a steady rate, and how they end; ends with 1 unless each ends as it was meant
    #[cfg(feature = "shop")]
    Load(Load),
    /// What happened in flows, and why they do not go on
    #[command(subcommand)]
    Flows(flows::Verb),
    /// Save flows of a running mesh to a file
    Capture(Capture),
    /// Run captured flows again in a private sandbox, and show where they first go another way
    #[command(after_help = crate::commands::replay::EXIT_CODES)]
    Replay(Replay),
    /// Who says what because of what: drawn, or checked
    Graph(Draw),
    /// The facts as files: checked, described, listed
    #[command(subcommand)]
    Contracts(contracts::Verb),
    /// Facts that are committed and not published yet
    #[command(subcommand)]
    Outbox(outbox::Verb),
    /// Deliveries that were given up
    #[command(subcommand)]
    Dead(dead::Verb),
    /// Compare what was published with what the stream holds, and publish again what it lost; ends with 1 when it had lost
    /// facts, or when a comparison failed
    Reconcile(Reconcile),
    /// The stream and the consumers that nats/ declares
    Streams(streams::Streams),
    /// The users that nats/ declares
    #[command(subcommand)]
    Nats(nats::Verb),
    /// What is wrong, and what to do about it; ends with 1 when a check failed
    Doctor(Doctor),
    /// Completions for a shell, on standard output
    Completions {
        /// Which shell
        shell: Shell,
    },
}

impl Cli {
    /// Does what the command line says.
    ///
    /// # Errors
    /// Whatever stops the verb; see [`crate::base::outcome::exit_code`].
    pub async fn run(self) -> anyhow::Result<Outcome> {
        let format = if self.json { Format::Json } else { Format::Text };
        let selection = self.selection;
        match self.verb {
            Verb::Init(init) => init.run(format),
            Verb::New(new) => new.run(&selection, format).await,
            Verb::Sync(sync) => sync.run(&selection, format).await,
            Verb::Dev(dev) => dev.of_project(selection.project_dir()).run(selection.into_state_dir(), format).await,
            Verb::Demo(demo) => demo.of_project(selection.project_dir()).run(format).await,
            #[cfg(feature = "shop")]
            Verb::Order(order) => order.run(&selection, format).await,
            #[cfg(feature = "shop")]
            Verb::Load(load) => load.run(&selection, format).await,
            Verb::Outbox(verb) => outbox::run(verb, &selection.resolve()?, format).await,
            Verb::Dead(verb) => dead::run(verb, &selection.resolve()?, format).await,
            Verb::Reconcile(reconcile) => reconcile.run(&selection.resolve()?, format).await,
            Verb::Flows(verb) => verb.run_in(&selection.resolve()?, selection.project()?.as_ref(), format).await,
            Verb::Capture(capture) => capture.run(&selection, format).await,
            Verb::Replay(replay) => replay.run(&selection, format).await,
            Verb::Graph(draw) => draw.run_for(&selection, format).await,
            Verb::Contracts(verb) => verb.run_for(&selection, format).await,
            Verb::Streams(streams) => streams.run(&selection.resolve()?, selection.project()?.as_ref(), format).await,
            Verb::Nats(verb) => verb.run_for(&selection, format).await,
            Verb::Doctor(doctor) => doctor.run(&selection, format).await,
            Verb::Completions { shell } => {
                clap_complete::generate(shell, &mut Self::command(), "meshctl", &mut std::io::stdout());
                Ok(Outcome::Yes)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_coherent() {
        Cli::command().debug_assert();
    }
}
