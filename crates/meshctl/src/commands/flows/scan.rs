//! Reads all flows in a time window from the stream.

use std::collections::HashMap;

use async_nats::jetstream::consumer::DeliverPolicy;
use cli_base::outcome::Failure;
use cli_base::output::Progress;
use client::broker::Broker;
use client::declarations;
use client::reader::{self, Scan};
use envelope::{Timestamp, ids};
pub use flows::Since;
use flows::links::Links;
use flows::sorted::Sorted;
use flows::{Kinds, RecordedEvent, Timeline, TimelineEvent};
use project::Project;
use uuid::Uuid;

/// The maximum number of events in one scan. All stay in memory until their timelines are built: about half a gigabyte.
const EVENTS_MAX: u64 = 1_000_000;

/// The result of a scan.
#[derive(Debug, Clone, PartialEq)]
pub struct Scanned {
    /// The flows that began in the window, complete except for their events' bodies.
    pub flows: Vec<Timeline>,
    /// The last stream sequence that was read.
    pub as_of: u64,
    /// The number of flows that have events in the window but began before it. Their timelines would be incomplete.
    pub begun_earlier: usize,
}

/// Reads everything stored since `start`, and builds the timelines, as of `now`, of the flows that began since then.
///
/// # Errors
/// When the stream cannot be read; a usage error when the window holds too many events.
pub async fn since(broker: &Broker, start: Timestamp, now: Timestamp) -> anyhow::Result<Scanned> {
    let declarations = declarations::of_mesh(broker, Project::find(None)?.as_ref()).await?;
    of_kinds(broker, &declarations.kinds(), start, now).await
}

/// Like [`since`], with declarations that are already loaded.
///
/// # Errors
/// As [`since`].
pub async fn of_kinds(broker: &Broker, kinds: &Kinds, start: Timestamp, now: Timestamp) -> anyhow::Result<Scanned> {
    Ok(with_links(broker, kinds, start, now).await?.0)
}

/// Like [`of_kinds`], with the links among the flows.
pub(super) async fn with_links(
    broker: &Broker,
    kinds: &Kinds,
    start: Timestamp,
    now: Timestamp,
) -> anyhow::Result<(Scanned, Links)> {
    let mut scan = Scan::open(broker, "evt.>", DeliverPolicy::ByStartTime { start_time: start.as_offset() }).await?;
    let total = scan.total();
    if total > EVENTS_MAX {
        return Err(Failure::usage(format!(
            "{total} events were stored since then, and at most {EVENTS_MAX} can be scanned: use a later --since"
        )));
    }
    let mut sorted = Sorted::default();
    let (mut as_of, mut read) = (0, 0);
    let mut progress = Progress::new("reading the stream", total);
    while let Some(message) = scan.next().await? {
        as_of = message.info().map_or(as_of, |info| info.stream_sequence);
        // A message without an envelope belongs to no flow.
        if let Ok(event) = RecordedEvent::read(&message)
            && !event.is_probe()
        {
            sorted.add(kinds, event.without_body());
        }
        read += 1;
        progress.at(read);
    }
    let window = Window { start, is_whole_stream: !reader::holds_older(broker, start).await?, as_of };
    Ok((timelines_in_window(sorted.flows, kinds, window, now), sorted.links))
}

/// The part of the stream that was read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) start: Timestamp,
    pub(super) is_whole_stream: bool,
    pub(super) as_of: u64,
}

pub(super) fn timelines_in_window(
    flows: HashMap<Uuid, Vec<RecordedEvent>>,
    kinds: &Kinds,
    window: Window,
    now: Timestamp,
) -> Scanned {
    let timeline_of = |(flow_id, events): (Uuid, Vec<RecordedEvent>)| Timeline::of(flow_id, events, kinds, now);
    let (earlier, flows): (Vec<Timeline>, Vec<Timeline>) = flows
        .into_iter()
        .filter_map(timeline_of)
        .partition(|flow| flow.kind.is_none() && began_before(flow, kinds, window));
    Scanned { flows, as_of: window.as_of, begun_earlier: earlier.len() }
}

/// Whether a flow whose entry event was not read began before the window.
fn began_before(flow: &Timeline, kinds: &Kinds, window: Window) -> bool {
    let is_earlier = |id: Uuid| {
        let made = i64::try_from(ids::millis(id)).unwrap_or(i64::MAX);
        matches!(id.get_version_num(), 7 | 8).then_some(made < window.start.unix_millis())
    };
    // A time-ordered flow id decides. Otherwise, a reaction's id has the time of the request that caused it, and a
    // later request, such as a webhook or an operator's act, is recognised by being part of a declared flow.
    let is_sequel = |first: &TimelineEvent| match first.caused_by {
        Some(_) => is_earlier(first.occurrence_id).unwrap_or(true),
        None => first.is_act() || kinds.mentions(first.qualified_name()),
    };
    is_earlier(flow.flow_id).unwrap_or_else(|| !window.is_whole_stream && flow.facts.first().is_some_and(is_sequel))
}
