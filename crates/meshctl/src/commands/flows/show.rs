//! `flows show`: one flow's timeline, its surroundings, and what it waits for.

use std::collections::BTreeSet;
use std::fmt;

use capture::personal::{PersonalValues, Scope};
use clap::Args;
use cli_base::clock;
use cli_base::outcome::Outcome;
use cli_base::output::{Format, say};
use client::broker::Broker;
use client::declarations::Declarations;
use flows::acts::Recorded;
use flows::timeline::{Text, section};
use flows::{Diagnosis, Kinds, Parts, Verdict, Wait};
use serde::Serialize;

use super::exact::ExactTimeline;
use super::linked::{self, Elsewhere, Linked};
use super::name::FlowName;
use super::read::{self, OTHER_KEYS_SCAN_MAX};
use super::reading::Reading;
use super::scan::Window;
use super::unhandled::DEAD_LETTERS_SHOWN;
use super::waiting::Seen;
use super::{act, evidence, sagas, unhandled};

/// The arguments of `flows show`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Show {
    /// The key that started the flow, such as an order id or a booking code, or the flow's id
    key: FlowName,
    /// Search the whole stream for the flow's events on other keys, however long that takes
    #[arg(long)]
    all: bool,
    /// Give each event and each started flow a line of its own, also where there are many
    #[arg(long)]
    unfold: bool,
}

/// A flow, and what it waits for.
#[derive(Debug, Serialize)]
struct Explained {
    #[serde(flatten)]
    timeline: ExactTimeline,
    /// The key that started the flow.
    key: String,
    /// The open steps that have parts.
    parts: Vec<Parts>,
    verdict: Verdict,
    waits: Vec<Wait>,
    /// Those of the waits that are about a delivery or an outbox row.
    why: Vec<Diagnosis>,
    #[serde(flatten)]
    linked: Linked,
    #[serde(flatten)]
    elsewhere: Elsewhere,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    acts: Vec<Recorded>,
    /// The number of `failed` deliveries.
    dead_letters: usize,
    /// The saga states that the flow has touched, as they are now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sagas: Vec<sagas::ShownSaga>,
    #[serde(flatten)]
    deliveries: evidence::Deliveries,
    #[serde(skip)]
    lines_of_waits: Vec<String>,
    /// The commands with which an operator can act on it.
    #[serde(skip)]
    possible: Vec<String>,
    /// The personal values of its bodies, which the keys of its parts may quote.
    #[serde(skip)]
    personal: PersonalValues,
    #[serde(skip)]
    is_folded: bool,
}

/// A key that has started no flow, such as that of a part, and its events.
#[derive(Debug, Serialize)]
struct OnlyElsewhere {
    key: String,
    #[serde(flatten)]
    elsewhere: Elsewhere,
    uncounted: BTreeSet<String>,
    #[serde(skip)]
    personal: PersonalValues,
}

impl Show {
    pub(super) async fn run(
        self,
        broker: &Broker,
        declarations: &Declarations,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let kinds = declarations.kinds();
        let most = if self.all { u64::MAX } else { OTHER_KEYS_SCAN_MAX };
        // The time is taken first, so that a slow reading makes no step late.
        let now = clock::now();
        let reading = read::anywhere(broker, &kinds, &self.key.look_up(broker).await?, most).await?;
        let Some(timeline) = reading.timeline(&kinds, now) else {
            return self.without_a_flow(broker, &reading, (declarations, &kinds), format).await;
        };
        if timeline.kind.is_none() {
            say_what_has_expired(broker).await?;
        }
        let timeline = ExactTimeline::new(timeline, reading.bodies.clone(), &declarations.personal_fields);
        let explained = explain(broker, timeline, &reading, (declarations, &kinds), format).await?;
        format.print(&Explained { is_folded: !self.unfold, ..explained })?;
        Ok(Outcome::Yes)
    }

    /// Reports that the key has started no flow, and prints its events in others.
    async fn without_a_flow(
        &self,
        broker: &Broker,
        reading: &Reading,
        (declarations, kinds): (&Declarations, &Kinds),
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let hint = if reading.unread.is_some() { " under its own key; --all looks at the other keys too" } else { "" };
        say(format_args!("there is no event of flow {} in the stream{hint}", self.key));
        say_what_has_expired(broker).await?;
        let (elsewhere, uncounted) = elsewhere(broker, reading, declarations, kinds).await;
        if elsewhere.events().next().is_some() {
            let personal = personal_values(reading, declarations);
            format.print(&OnlyElsewhere { key: self.key.to_string(), elsewhere, uncounted, personal })?;
        }
        Ok(Outcome::No)
    }
}

/// Explains why a flow, or its beginning, may be missing.
async fn say_what_has_expired(broker: &Broker) -> anyhow::Result<()> {
    if let Some(time) = Window::of(broker, clock::now()).await?.expired_before {
        say(format_args!(
            "the stream has dropped the events before {time}; only an observer that has read them can judge an older flow"
        ));
    }
    Ok(())
}

/// The events about a flow's key in other flows, and the services whose dead letters of those are unknown.
async fn elsewhere(
    broker: &Broker,
    reading: &Reading,
    declarations: &Declarations,
    kinds: &Kinds,
) -> (Elsewhere, BTreeSet<String>) {
    let mut elsewhere = Elsewhere::new(reading, kinds, &declarations.personal_fields, clock::now());
    let deliveries = evidence::deliveries(broker, elsewhere.events(), &declarations.catalogue.services).await;
    elsewhere.failed = deliveries.failed;
    (elsewhere, deliveries.uncounted)
}

/// Explains a flow by querying the services that have taken part in it.
async fn explain(
    broker: &Broker,
    mut timeline: ExactTimeline,
    reading: &Reading,
    (declarations, kinds): (&Declarations, &Kinds),
    format: Format,
) -> anyhow::Result<Explained> {
    let services = &declarations.catalogue.services;
    let started = linked::started_timelines(reading, kinds, clock::now());
    let seen = Seen::new(kinds, services, &reading.links, reading.as_of, &started).with_finished(&reading.finished);
    let (waits, sagas, mut deliveries, (elsewhere, uncounted)) = tokio::join!(
        seen.waits(broker, std::slice::from_ref(&*timeline)),
        sagas::of(broker, &timeline, declarations),
        evidence::deliveries(broker, &timeline.events, services),
        elsewhere(broker, reading, declarations, kinds)
    );
    deliveries.uncounted.extend(uncounted);
    let waits = waits?.swap_remove(0);
    timeline.state = waits.state;
    timeline.finished &= deliveries.failed.is_empty();
    let parts = timeline.parts();
    unhandled::find_ids(broker, &mut deliveries.failed).await;
    let scheduled = waits.scheduled.iter().map(|it| it.event.as_str());
    let possible = [act::redrives(&deliveries), act::possible(&timeline, declarations, scheduled, &sagas)].concat();
    if format == Format::Json {
        // Programs read scheduled events under `expected`. The text has them among the waits.
        timeline.expect_scheduled(waits.scheduled.clone(), clock::now());
    }
    Ok(Explained {
        key: timeline.name(),
        parts,
        verdict: waits.verdict,
        why: waits.why(),
        lines_of_waits: waits.lines(),
        waits: waits.waits,
        linked: Linked::new(reading, &started),
        elsewhere,
        acts: timeline.events.iter().filter_map(|event| Recorded::of(timeline.flow_id, event)).collect(),
        dead_letters: deliveries.failed.len(),
        sagas,
        deliveries,
        possible,
        personal: personal_values(reading, declarations),
        is_folded: true,
        timeline,
    })
}

fn personal_values(reading: &Reading, declarations: &Declarations) -> PersonalValues {
    let mut personal = PersonalValues::for_masking();
    for body in reading.bodies.values() {
        personal.learn(body.to_string().as_bytes(), &declarations.personal_fields);
    }
    personal
}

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
        let title = if self.verdict == Verdict::Closed { "still scheduled" } else { "waits for" };
        section(f, title, self.lines_of_waits.iter().map(|line| mask(line)))?;
        self.linked.write(f, self.is_folded, &self.personal)?;
        self.elsewhere.write(f, &self.key, &self.personal)?;
        section(f, "warnings", self.deliveries.warnings.iter().cloned())?;
        section(f, "saga state", self.sagas.iter().map(ToString::to_string))?;
        section(f, "redrives", self.deliveries.redrives.iter().map(|redrive| mask(&redrive.to_string())))?;
        section(f, "dead letters", some_letters(&self.deliveries.failed, mask))?;
        section(f, "blocked deliveries", some_letters(&self.deliveries.blocked, mask))?;
        section(f, "an operator can", self.possible.iter().cloned())?;
        if !self.deliveries.uncounted.is_empty() {
            writeln!(f)?;
        }
        unhandled::uncounted(f, &self.deliveries.uncounted)
    }
}

impl fmt::Display for OnlyElsewhere {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.elsewhere.write(f, &self.key, &self.personal)?;
        unhandled::uncounted(f, &self.uncounted)
    }
}
