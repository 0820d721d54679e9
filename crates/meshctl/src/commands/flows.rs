//! `flows`: builds flow timelines from the stream, and asks the services why a flow is stuck.

pub mod evidence;
pub(crate) mod exact;
pub(crate) mod list;
mod moved;
pub mod name;
pub mod read;
mod sagas;
pub mod scan;
mod sleeping;
mod stopped;
mod stuck;
mod tail;
mod uncovered;
mod unhandled;

use std::fmt;

use clap::{Args, Subcommand};
use flows::timeline::Text;
use flows::{Diagnoser, Diagnosis, Evidence, Parts, Timeline};
use replay::personal::{PersonalValues, Scope};
use serde::Serialize;
use uuid::Uuid;

use crate::base::clock;
use crate::base::outcome::Outcome;
use crate::base::output::{Format, say};
use crate::client::broker::Broker;
use crate::client::target::Target;
use crate::declarations::{self, Declarations};
use crate::project::Project;
use crate::project::permissions::OPERATOR;
pub use terminal::duration;

use exact::{Bodies, ExactTimeline};
pub use moved::*;
use name::FlowName;

/// The subcommands of `flows`.
#[derive(Debug, Clone, Subcommand)]
pub enum Verb {
    /// List recent flows and their states, newest first
    List(list::List),
    /// Group stuck flows by cause; exits 1 if a flow is stuck or undeclared, or a service is stopped
    Stuck(stuck::Stuck),
    /// Show a flow's timeline, its open steps and their causes; exits 1 if there is no such flow
    Show(Show),
    /// Print events as they are stored
    Tail(tail::Tail),
}

/// The maximum number of events to scan for a flow's events on other keys. This many take a second or two.
const OTHER_KEYS_SCAN_MAX: u64 = 100_000;

/// The arguments of `flows show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// The key that started the flow, such as an order id or a booking code, or the flow's id
    key: FlowName,
    /// Search the whole stream for the flow's events on other keys, however long that takes
    #[arg(long)]
    all: bool,
    /// Give each event a line of its own, also where many are alike
    #[arg(long)]
    unfold: bool,
}

/// Runs the subcommand, with the project in the working directory if there is one.
///
/// # Errors
/// When the stream or the declarations cannot be read.
pub async fn run(subcommand: Verb, target: &Target, format: Format) -> anyhow::Result<Outcome> {
    subcommand.run_in(target, Project::find(None)?.as_ref(), format).await
}

impl Verb {
    pub(crate) async fn run_in(
        self,
        target: &Target,
        project: Option<&Project>,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let broker = Broker::connect(target, OPERATOR).await?;
        let declarations = declarations::of_mesh(&broker, project).await?;
        match self {
            Self::Show(show) => show.run(&broker, &declarations, format).await,
            Self::List(list) => list.run(&broker, &declarations.kinds(), format).await,
            Self::Stuck(stuck) => stuck.run(&broker, &declarations, format).await,
            Self::Tail(tail) => tail.run(&broker, &declarations.personal_fields, format).await,
        }
    }
}

impl Show {
    async fn run(self, broker: &Broker, declarations: &Declarations, format: Format) -> anyhow::Result<Outcome> {
        let (found, bodies) =
            read::with_bodies(broker, &self.key, if self.all { u64::MAX } else { OTHER_KEYS_SCAN_MAX }).await?;
        let hint = if found.unread.is_some() { " under its own key; --all looks at the other keys too" } else { "" };
        let Some(timeline) = timeline_of(self.key.id(), found, bodies, declarations) else {
            say(format_args!("there is no event of flow {} in the stream{hint}", self.key));
            return Ok(Outcome::No);
        };
        format.print(&Explained { is_folded: !self.unfold, ..explained(broker, timeline, declarations).await? })?;
        Ok(Outcome::Yes)
    }
}

/// A flow, and why it has not finished.
#[derive(Debug, Serialize)]
struct Explained {
    #[serde(flatten)]
    timeline: ExactTimeline,
    /// The key that started the flow.
    key: String,
    /// The open steps that have parts.
    parts: Vec<Parts>,
    /// One entry for each cause of each blocking step; empty when no step is outstanding.
    why: Vec<Diagnosis>,
    /// The number of `failed` deliveries.
    dead_letters: usize,
    /// The saga states that the flow has touched, as they are now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sagas: Vec<sagas::ShownSaga>,
    #[serde(flatten)]
    deliveries: evidence::Deliveries,
    /// The personal values of its bodies, which the keys of its parts may quote.
    #[serde(skip)]
    personal: PersonalValues,
    #[serde(skip)]
    is_folded: bool,
}

/// Explains a flow by querying the services that have an outstanding step, may have scheduled an event, or have consumed one.
async fn explained(
    broker: &Broker,
    mut timeline: ExactTimeline,
    declarations: &Declarations,
) -> anyhow::Result<Explained> {
    let services = &declarations.catalogue.services;
    let (replies, scheduled, sagas, deliveries) = tokio::join!(
        evidence::replies(broker, std::slice::from_ref(&*timeline), services),
        evidence::scheduled(broker, &timeline, services),
        sagas::of(broker, &timeline, declarations),
        evidence::deliveries(broker, &timeline, services)
    );
    let evidence::Replies { by_service, blockers } = replies?;
    let mut why = Diagnoser::new(services, &by_service, &Evidence::default()).diagnose(&timeline);
    blockers.name(&mut why);
    let (parts, dead_letters) = (timeline.parts(), deliveries.failed.len());
    timeline.expect_scheduled(scheduled, clock::now());
    timeline.finished &= dead_letters == 0;
    let mut personal = PersonalValues::for_masking();
    for body in timeline.bodies.values() {
        personal.learn(body.to_string().as_bytes(), &declarations.personal_fields);
    }
    let key = timeline.name();
    Ok(Explained { key, timeline, parts, why, dead_letters, sagas, deliveries, personal, is_folded: true })
}

/// The most dead letters, and the most blocked deliveries, that the text of a flow lists.
const DEAD_LETTERS_SHOWN: usize = 10;

/// The lines of the first few dead letters or parked deliveries.
fn some_letters(letters: &[impl fmt::Display], mask: impl Fn(&str) -> String) -> std::vec::IntoIter<String> {
    let shown = letters.iter().take(DEAD_LETTERS_SHOWN).map(|letter| mask(&letter.to_string()));
    let more = letters.len().saturating_sub(DEAD_LETTERS_SHOWN);
    let more = (more > 0).then(|| format!("and {more} more, which `meshctl dead list` shows"));
    Vec::from_iter(shown.chain(more)).into_iter()
}

impl fmt::Display for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mask = |text: &str| self.personal.mask(text, Scope::Key);
        let text = Text::new(&self.timeline, &self.parts).dead_letters(self.dead_letters);
        write!(f, "{}", text.folded(self.is_folded).masked(&mask))?;
        timeline::section(f, "warnings", self.deliveries.warnings.iter().cloned())?;
        timeline::section(f, "saga state", self.sagas.iter().map(ToString::to_string))?;
        timeline::section(f, "why it has not finished", self.why.iter().map(|why| mask(&why.to_string())))?;
        timeline::section(f, "dead letters", some_letters(&self.deliveries.failed, mask))?;
        timeline::section(f, "blocked deliveries", some_letters(&self.deliveries.blocked, mask))?;
        if !self.deliveries.uncounted.is_empty() {
            writeln!(f)?;
        }
        unhandled::uncounted(f, &self.deliveries.uncounted)
    }
}

/// Builds the flow's current timeline from the stream; `None` if the stream has none of its events.
///
/// # Errors
/// When the stream cannot be read.
pub async fn timeline(broker: &Broker, flow_id: Uuid) -> anyhow::Result<Option<Timeline>> {
    Ok(exact_timeline(broker, flow_id).await?.map(|exact| exact.timeline))
}

/// Like [`timeline()`], for output.
pub(crate) async fn exact_timeline(broker: &Broker, flow_id: Uuid) -> anyhow::Result<Option<ExactTimeline>> {
    let declarations = declarations::of_mesh(broker, Project::find(None)?.as_ref()).await?;
    let (found, bodies) = read::with_bodies(broker, &flow_id.into(), OTHER_KEYS_SCAN_MAX).await?;
    Ok(timeline_of(flow_id, found, bodies, &declarations))
}

fn timeline_of(
    flow_id: Uuid,
    found: read::FlowEvents,
    bodies: Bodies,
    declarations: &Declarations,
) -> Option<ExactTimeline> {
    let timeline = Timeline::of(flow_id, found.facts, &declarations.kinds(), clock::now())?;
    let timeline = match found.unread {
        Some(unread) => timeline.without_other_keys(unread),
        None => timeline,
    };
    Some(ExactTimeline::new(timeline, bodies, &declarations.personal_fields))
}

#[cfg(test)]
mod tests;
