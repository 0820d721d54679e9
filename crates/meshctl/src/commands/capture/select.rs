//! Resolves the flows to capture, and finds their events in the observer's index or the stream.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::num::NonZeroUsize;
use std::time::Duration;

use async_nats::jetstream::consumer::DeliverPolicy;
use capture::StoredEvent;
use cli_base::outcome::Failure;
use cli_base::output::say;
use client::broker::{Broker, RequestError};
use client::control;
use client::declarations::{self, Declarations, store};
use envelope::{RawMessage, Timestamp, ids};
use flows::{Kinds, Timeline};
use project::Project;
use protocol::dead::{Details, ShowRequest};
use uuid::Uuid;

use super::spool::{Searched, Spool, own_subjects};
use crate::commands::flows::index::{self, Index};
use crate::commands::flows::list::{Selector, first_sequence};
use crate::commands::flows::name::FlowName;
use crate::commands::flows::read;

const EVERYTHING: &str = "evt.>";
/// The maximum number of messages to scan after a flow's start for its events on other keys; this takes a fraction of a second.
/// Later events are located through the services' outboxes.
const READ_FOR_OTHER_KEYS: u64 = 20_000;
/// The same for linked flows, whose later requests no outbox can locate.
const READ_FOR_LINKS: u64 = 1_000_000;
/// The search for a flow's first event starts this long before the timestamp in its id. Greater clock skew only slows the search.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(2);
/// For more flows than this, one pass over the stream is quicker than a pass over each one's bucket.
const BUCKET_PASSES_MAX: usize = 32;

/// The flows to capture.
#[derive(Debug, Clone)]
pub(crate) enum Wanted {
    /// By id or key, and by dead letter.
    Named { flows: Vec<String>, dead: Vec<String>, all: bool },
    /// As `flows list` selects them, or a sample of each shape among those.
    Selected { selector: Selector, sample: Option<NonZeroUsize> },
}

impl Wanted {
    pub(super) async fn read(&self, broker: &Broker) -> anyhow::Result<Spool> {
        // A capture needs no declarations. Without them, only `start_flow` links flows.
        let kinds = installed_kinds(broker).await.unwrap_or_default();
        let mut spool = match self {
            Self::Named { flows, dead, all } => named(broker, kinds, flows, dead, *all).await?,
            Self::Selected { selector, sample } => selected(broker, kinds, selector, *sample).await?,
        };
        spool.close()?;
        Ok(spool)
    }
}

async fn installed_kinds(broker: &Broker) -> anyhow::Result<Kinds> {
    let contracts = store::contracts(broker, &store::read(broker).await?).await?;
    Ok(Declarations::of(&contracts)?.kinds())
}

/// A selected flow.
struct Candidate {
    flow_id: Uuid,
    first_sequence: u64,
    /// Equal for flows with the same state and the same events from the same subscribers. The order and the number of events do
    /// not count, or every race and every further renewal would make a shape of its own.
    shape: usize,
}

async fn selected(
    broker: &Broker,
    kinds: Kinds,
    selector: &Selector,
    sample: Option<NonZeroUsize>,
) -> anyhow::Result<Spool> {
    let declarations = declarations::of_mesh(broker, Project::find(None)?.as_ref()).await?;
    let index = Index::open(broker).await;
    let mut shapes = HashMap::new();
    let candidate = |flow: Timeline| {
        let events: BTreeSet<_> = flow.events.iter().map(|it| (it.event_type.clone(), it.publisher.clone())).collect();
        let unused = shapes.len();
        let shape = *shapes.entry((flow.state, events)).or_insert(unused);
        Candidate { flow_id: flow.flow_id, first_sequence: first_sequence(&flow), shape }
    };
    let mut flows = selector.flows(broker, index.as_ref(), &declarations, candidate).await?;
    if let Some(size) = sample {
        keep_sample(&mut flows, size.get());
    }
    let none = || Failure::usage("no flow is selected; `meshctl flows list` takes the same flags");
    let start_sequence = flows.iter().map(|flow| flow.first_sequence).min().ok_or_else(none)?;
    let flows = Vec::from_iter(flows.into_iter().map(|flow| flow.flow_id));
    let mut spool = Spool::new(flows.iter().copied(), kinds)?;
    if !read_index(index, &mut spool, &flows).await {
        spool.read(broker, EVERYTHING, DeliverPolicy::ByStartSequence { start_sequence }, u64::MAX).await?;
    }
    Ok(spool)
}

/// Keeps the newest flows of each shape.
fn keep_sample(flows: &mut Vec<Candidate>, size: usize) {
    let selected = flows.len();
    let mut counts = HashMap::new();
    flows.sort_by_key(|flow| std::cmp::Reverse(flow.first_sequence));
    flows.retain(|flow| {
        let count = counts.entry(flow.shape).or_insert(0);
        *count += 1;
        *count <= size
    });
    say(format_args!("selected flows: {selected}, shapes: {}", counts.len()));
}

/// Adds what the observer has of these flows, and returns whether it has all of them.
async fn read_index(index: Option<Index<'_>>, spool: &mut Spool, flows: &[Uuid]) -> bool {
    let Some(index) = index else { return false };
    index::or_stream(read_with_linked(&index, spool, flows).await).is_some()
        && flows.iter().all(|flow| spool.first(*flow).is_some())
}

async fn read_with_linked(index: &Index<'_>, spool: &mut Spool, flows: &[Uuid]) -> anyhow::Result<()> {
    let mut all = BTreeSet::from_iter(flows.iter().copied());
    let mut new = flows.to_vec();
    while !new.is_empty() {
        let links = index.relations(&new).await?.links;
        new = links.iter().flat_map(|link| [link.flow_id, link.started_by, link.header_flow]).collect();
        new.retain(|flow| all.insert(*flow));
        new.iter().for_each(|flow| spool.link(*flow));
    }
    index.events(&Vec::from_iter(all), |event, _| spool.add(event)).await?;
    index.tail.iter().try_for_each(|event| spool.add(event))
}

async fn named(broker: &Broker, kinds: Kinds, flows: &[String], dead: &[String], all: bool) -> anyhow::Result<Spool> {
    let mut wanted: Vec<(Uuid, String)> = Vec::new();
    for name in flows {
        let name = name.parse::<FlowName>()?.look_up(broker).await?;
        wanted.push((name.id(), name.key()));
    }
    let mut letters = Vec::new();
    for name in dead {
        let (flow, letter) = dead_letter(broker, name).await?;
        let is_own_key = ids::is_flow_of(flow, &letter.summary.key);
        wanted.push((flow, if is_own_key { letter.summary.key.clone() } else { flow.to_string() }));
        letters.push(letter);
    }
    let flows = Vec::from_iter(wanted.iter().map(|(flow, _)| *flow));
    let mut spool = Spool::new(flows.iter().copied(), kinds)?;
    let is_indexed = read_index(Index::open(broker).await, &mut spool, &flows).await;
    if !is_indexed {
        search_stream(broker, &mut spool, &wanted, all).await?;
    }
    // A dead letter can outlive its event in the stream, so add the event from the dead letter.
    letters.into_iter().filter_map(into_event).try_for_each(|event| spool.add(&event))?;
    if let Some((_, key)) = wanted.iter().find(|(flow, _)| spool.first(*flow).is_none()) {
        return Err(Failure::usage(format!("the stream has no event of flow {key:?}: it is unknown, or has expired")));
    }
    if !is_indexed {
        // An act's record has a key of its own, and an id that leads no outbox to it.
        spool.read(broker, ::flows::acts::RECORDS, DeliverPolicy::All, u64::MAX).await?;
    }
    Ok(spool)
}

/// Searches the stream for these flows, each with its key.
async fn search_stream(broker: &Broker, spool: &mut Spool, wanted: &[(Uuid, String)], all: bool) -> anyhow::Result<()> {
    if all || wanted.len() > BUCKET_PASSES_MAX {
        return spool.read(broker, EVERYTHING, DeliverPolicy::All, u64::MAX).await.map(drop);
    }
    let mut others = Vec::new();
    for (flow, key) in wanted {
        if !read_beginning(broker, spool, *flow).await? || spool.has_links() {
            spool.read(broker, &own_subjects(key), read::since(*flow), u64::MAX).await?;
            others.push(*flow);
        }
    }
    read_other_keys(broker, spool, &others).await
}

/// Searches for a flow's first event from the timestamp in its id. Uses no subject filter, for which the server would load the
/// rest of the stream.
async fn read_beginning(broker: &Broker, spool: &mut Spool, flow: Uuid) -> anyhow::Result<bool> {
    let Some(from) = read::before(flow, CLOCK_SKEW_MARGIN) else { return Ok(false) };
    let is_all = spool.read_first(broker, EVERYTHING, from, READ_FOR_OTHER_KEYS).await?;
    if spool.has_root(flow) && !is_all {
        spool.mark(flow, Searched::Beginning);
    }
    Ok(spool.has_root(flow))
}

/// Searches the other keys for flows whose own keys were already searched.
async fn read_other_keys(broker: &Broker, spool: &mut Spool, flows: &[Uuid]) -> anyhow::Result<()> {
    let limit = if spool.has_links() { READ_FOR_LINKS } else { READ_FOR_OTHER_KEYS };
    // A flow with no event under its own key could start anywhere. `None` sorts first, so `min` selects it.
    let (from, most) = match flows.iter().map(|flow| spool.first(*flow)).min() {
        None => return Ok(()),
        Some(Some(start_sequence)) => (DeliverPolicy::ByStartSequence { start_sequence }, limit),
        Some(None) => (DeliverPolicy::All, u64::MAX),
    };
    let searched = if spool.read(broker, EVERYTHING, from, most).await? { Searched::All } else { Searched::OwnKey };
    flows.iter().for_each(|flow| spool.mark(*flow, searched));
    Ok(())
}

async fn dead_letter(broker: &Broker, name: &str) -> anyhow::Result<(Uuid, Details)> {
    let parsed = name.split_once('/').and_then(|(service, id)| Some((service, id.parse::<i64>().ok()?)));
    let parsed = parsed.filter(|(service, _)| envelope::is_token(service));
    let (service, id) = parsed.ok_or_else(|| Failure::usage(format!("{name:?} is not like payments/17")))?;
    let letter = match control::ask(broker, service, &ShowRequest { id }).await {
        Err(RequestError::Api { code: 404, description }) => {
            return Err(Failure::usage(format!("{name}: {description}")));
        }
        shown => shown.map_err(|error| error.during(format!("cannot ask {service} for its dead letter")))?,
    };
    let no_flow =
        || Failure::usage(format!("{name} is in no flow, as its headers cannot be read; `dead show` prints it"));
    Ok((letter.summary.flow_id.ok_or_else(no_flow)?, letter))
}

fn into_event(Details { summary, subject, headers, payload, .. }: Details) -> Option<StoredEvent> {
    let headers = serde_json::from_value(headers).ok()?;
    let body = payload.payload_text?.into_bytes();
    let sequence = summary.stream_sequence.try_into().ok()?;
    let stored_at = Timestamp::from_offset(summary.kept_at);
    StoredEvent::new(RawMessage { subject, headers, body }, sequence, stored_at).ok()
}

impl fmt::Display for Wanted {
    /// Omits the flows' names, which may be personal keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named { flows, dead, .. } => {
                let named = (!flows.is_empty()).then(|| format!("{} by name", flows.len()));
                let parts: Vec<String> =
                    named.into_iter().chain(dead.iter().map(|name| format!("--dead {name}"))).collect();
                f.write_str(&parts.join(" "))
            }
            Self::Selected { selector, sample: None } => selector.fmt(f),
            Self::Selected { selector, sample: Some(size) } => write!(f, "{selector} --sample {size}"),
        }
    }
}
