//! `dead`: lists, shows, redrives and discards dead letters.

mod act;
mod list;
mod preview;
mod record;
mod rehearse;
mod select;
mod show;

use clap::Subcommand;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::broker::Broker;
use client::target::Target;
use project::permissions::OPERATOR;

/// The subcommands of `dead`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Verb {
    /// List dead letters; exits 1 if any is not discarded, or there are more pages
    #[command(after_help = include_str!("dead/help/list.txt"))]
    List(list::List),
    /// Show a dead letter: the first 128 KiB of its payload, its attempts, and how many deliveries wait behind it
    Show(show::Show),
    /// Run the failed handlers again on the original messages; exits 1 if a dead letter remains
    #[command(after_help = include_str!("dead/help/redrive.txt"))]
    Redrive(act::Redrive),
    /// Discard dead letters: they stay in their table, and no longer block their keys
    #[command(after_help = include_str!("dead/help/discard.txt"))]
    Discard(act::Discard),
    /// List past redrives, discards and outbox retries, with who requested them and why
    Operations(record::Operations),
    /// Show the progress of one operation, or stop it
    Operation(record::Operation),
}

/// Runs the subcommand.
///
/// # Errors
/// When a service does not answer, or refuses.
pub(crate) async fn run(subcommand: Verb, target: &Target, format: Format) -> anyhow::Result<Outcome> {
    let broker = Broker::connect(target, OPERATOR).await?;
    match subcommand {
        Verb::List(list) => list.run(&broker, format).await,
        Verb::Show(show) => show.run(&broker, format).await,
        Verb::Redrive(redrive) => redrive.run(&broker, format).await,
        Verb::Discard(discard) => discard.run(&broker, format).await,
        Verb::Operations(operations) => operations.run(&broker, format).await,
        Verb::Operation(operation) => operation.run(&broker, format).await,
    }
}
