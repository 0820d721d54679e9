//! `flows`: builds flow timelines from the observer's index or the stream, and asks the services what the open ones wait for.

pub(crate) mod act;
mod batch;
pub(crate) mod evidence;
pub(crate) mod exact;
mod groups;
pub(crate) mod index;
mod linked;
pub(crate) mod list;
mod look_up;
pub(crate) mod name;
mod oldest;
pub(crate) mod presence;
pub(crate) mod read;
mod reading;
mod sagas;
pub(crate) mod scan;
mod show;
mod source;
mod stopped;
mod stuck;
mod tail;
mod uncovered;
mod unhandled;
mod waiting;

use clap::Subcommand;
use cli_base::clock;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::broker::Broker;
use client::declarations::{self, Declarations};
use client::target::Target;
use flows::{Timeline, Verdict};
use project::Project;
use project::permissions::OPERATOR;
use uuid::Uuid;

use exact::ExactTimeline;
use show::Show;

/// The subcommands of `flows`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Verb {
    /// List recent flows, their states and what they wait for, newest first
    #[command(after_help = concat!(include_str!("flows/help/list.txt"), "\n", include_str!("flows/help/sources.txt")))]
    List(list::List),
    /// Group stuck flows by cause; exits 1 if a flow is stuck or undeclared, or a service is stopped
    #[command(after_help = concat!(include_str!("flows/help/stuck.txt"), "\n", include_str!("flows/help/sources.txt")))]
    Stuck(stuck::Stuck),
    /// Show a flow's timeline, its links and what it waits for; exits 1 if there is no such flow
    #[command(after_help = include_str!("flows/help/show.txt"))]
    Show(Show),
    /// Print events as they are stored
    #[command(after_help = include_str!("flows/help/tail.txt"))]
    Tail(tail::Tail),
}

impl Verb {
    pub(crate) async fn run(
        self,
        target: &Target,
        project: Option<&Project>,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let broker = Broker::connect(target, OPERATOR).await?;
        let declarations = declarations::of_mesh(&broker, project).await?;
        match self {
            Self::Show(show) => show.run(&broker, &declarations, format).await,
            Self::List(list) => list.run(&broker, &declarations, format).await,
            Self::Stuck(stuck) => stuck.run(&broker, &declarations, format).await,
            Self::Tail(tail) => tail.run(&broker, &declarations, format).await,
        }
    }
}

/// Builds the flow's current timeline from the stream; `None` if the stream has none of its events.
///
/// # Errors
/// When the stream cannot be read.
pub async fn timeline(broker: &Broker, flow_id: Uuid) -> anyhow::Result<Option<Timeline>> {
    let declarations = declarations::of_mesh(broker, Project::find(None)?.as_ref()).await?;
    Ok(exact_timeline(broker, flow_id, &declarations).await?.map(|exact| exact.timeline))
}

/// Like [`timeline()`], for output.
pub(crate) async fn exact_timeline(
    broker: &Broker,
    flow_id: Uuid,
    declarations: &Declarations,
) -> anyhow::Result<Option<ExactTimeline>> {
    read::find(broker, &flow_id.into(), declarations).await
}

/// Whether a flow is on time, has nothing under way, and waits for a request from outside.
pub(crate) async fn rests(broker: &Broker, flow_id: Uuid, declarations: &Declarations) -> anyhow::Result<bool> {
    let kinds = declarations.kinds();
    let reading = read::around(broker, &kinds, &flow_id.into(), read::OTHER_KEYS_SCAN_MAX).await?;
    let timelines = Vec::from_iter(reading.timeline(&kinds, clock::now()));
    let seen = waiting::Seen::new(&kinds, &declarations.catalogue.services, &reading.links, reading.as_of, &[]);
    let all = seen.waits(broker, &timelines).await?;
    Ok(all.iter().any(|waits| waits.verdict == Verdict::Resting && !waits.is_held_up()))
}

#[cfg(test)]
mod tests;
