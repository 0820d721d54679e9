//! `subscribers`: lists, pauses, resumes, rebuilds and retires subscribers.

mod list;
mod named;
mod rebuild;
mod retire;

use clap::Subcommand;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::broker::Broker;
use client::target::Target;
use project::permissions::OPERATOR;
use protocol::Reply;
use protocol::subscriber::{Change, Subscriber};

use crate::commands::received::Received;
use named::{NO_REASON, Named};
pub(crate) use retire::Retirement;

/// The subcommands of `subscribers`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Verb {
    /// List subscribers with their pauses, rate limits and parked deliveries, and say which run alone, and why
    ///
    /// A subscriber runs alone once a replica has found that it cannot share a transaction. Each replica finds that out under load,
    /// and the list has what one of them knows.
    List {
        /// Only this service [default: all]
        service: Option<String>,
    },
    /// Stop running a subscriber on every replica; its events are parked, and the other subscribers continue
    Pause {
        #[command(flatten)]
        named: Named,
        /// The reason to record
        #[arg(long, value_name = "TEXT", default_value = NO_REASON)]
        because: String,
    },
    /// Run a paused subscriber again, each key in order
    Resume(Named),
    /// Reset a read model, or one subscriber's tables, and feed it the stream again; exits 1 unless every event was applied
    #[command(after_help = include_str!("subscribers/rebuild_help.txt"))]
    Rebuild(rebuild::Arguments),
    /// Stop keeping events for a subscriber that was removed from the code, and discard its waiting deliveries
    ///
    /// This removes the subscriber's declaration and the filters that nothing else needs, and discards its parked and dead deliveries.
    /// The command refuses while a replica or the installed declarations still have the subscriber, and when no replica answers. After
    /// a service's last subscriber, delete its consumer too, with `nats consumer rm EVT SERVICE`.
    ///
    /// Until you retire it, `streams plan`, `subscribers list` and `doctor` show a subscriber that is declared but in no build.
    /// `meshctl dev` retires a subscriber automatically, as soon as the running code lacks it.
    Retire(retire::Arguments),
}

impl Verb {
    pub(crate) async fn run(self, target: &Target, format: Format) -> anyhow::Result<Outcome> {
        let broker = Broker::connect(target, OPERATOR).await?;
        let changed: Received<Reply<Subscriber>> = match self {
            Self::List { service } => return list::run(&broker, service.as_deref(), format).await,
            Self::Rebuild(rebuild) => return rebuild.run(&broker, format).await,
            Self::Retire(retire) => return retire.run(&broker, format).await,
            Self::Pause { named, because } => named.ask(&broker, &Change::Pause(named.pause_request(because))).await?,
            Self::Resume(named) => named.ask(&broker, &Change::Resume(named.pause_request(String::new()))).await?,
        };
        format.print(&changed)?;
        Ok(Outcome::Yes)
    }
}
