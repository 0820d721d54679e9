//! Finds the events of one flow in the observer's index or the stream, with those about its key in other flows.

use std::time::Duration;

use async_nats::jetstream::consumer::DeliverPolicy;
use cli_base::clock;
use cli_base::output::Progress;
use client::broker::Broker;
use client::declarations::Declarations;
use client::reader::Scan;
use envelope::json::Json;
use envelope::{Timestamp, ids};
use flows::links::Links;
use flows::{Kinds, RecordedEvent};
use time::OffsetDateTime;
use uuid::Uuid;

use super::exact::{self, ExactTimeline};
use super::index::{self, Index};
use super::name::FlowName;
use super::reading::Reading;

/// The maximum number of events to scan for a flow's events on other keys. This many take a second or two.
pub(super) const OTHER_KEYS_SCAN_MAX: u64 = 100_000;

/// How far the clock that generated an id may be ahead of the server's.
const CLOCK_OFFSET: Duration = Duration::from_secs(3_600);

/// How long before the time in an event's id the search for its causes begins.
const CAUSES_MARGIN: Duration = Duration::from_secs(60);

/// The flow's current timeline; `None` if the stream has none of its events.
pub(super) async fn find(
    broker: &Broker,
    name: &FlowName,
    declarations: &Declarations,
) -> anyhow::Result<Option<ExactTimeline>> {
    let kinds = declarations.kinds();
    let reading = around(broker, &kinds, &name.look_up(broker).await?, OTHER_KEYS_SCAN_MAX).await?;
    let timeline = reading.timeline(&kinds, clock::now());
    Ok(timeline.map(|timeline| ExactTimeline::new(timeline, reading.bodies, &declarations.personal_fields)))
}

/// Like [`around`], from the observer's index if that knows the key. It may have dropped a flow that the stream still has.
pub(super) async fn anywhere(broker: &Broker, kinds: &Kinds, name: &FlowName, most: u64) -> anyhow::Result<Reading> {
    if let Some(index) = Index::open(broker).await
        && let Some(reading) = index::or_stream(index.reading(kinds, name).await)
        && !reading.bodies.is_empty()
    {
        return Ok(reading);
    }
    around(broker, kinds, name, most).await
}

/// Like [`named`], with the flow's surroundings.
pub(super) async fn around(broker: &Broker, kinds: &Kinds, name: &FlowName, most: u64) -> anyhow::Result<Reading> {
    let flow_id = name.id();
    let mut known = candidates(Scan::open(broker, &name.subjects(), since(flow_id)).await?, flow_id).await?;
    if name.may_be_derived() && known.iter().all(|(event, _)| !ids::is_flow_of(flow_id, &event.metadata.key)) {
        // These events are in this bucket by chance; the flow began in another.
        known.clear();
    }
    // The limit counts only the messages of other keys, so that a long flow does not exhaust it.
    let most = if known.is_empty() && !name.is_key() { u64::MAX } else { most.saturating_add(known.len() as u64) };
    let mut links = Links::default();
    let mut events = known.iter().map(|(event, _)| event);
    let first = events.find(|event| links.place(kinds, &event.metadata).flow_id == flow_id);

    let mut reading = Reading::new(flow_id);
    let mut scan = Scan::open(broker, "evt.>", first.map_or(DeliverPolicy::All, from_its_causes)).await?;
    reading.has_causes = scan.total() <= most;
    if let Some(first) = first.filter(|first| !reading.has_causes && first.metadata.causation_id.is_some()) {
        scan = Scan::open(broker, "evt.>", from_itself(first)).await?;
    }
    if scan.total() <= most {
        read_all(scan, known, kinds, &mut reading).await?;
        return Ok(reading);
    }

    reading.unread = Some(scan.total());
    if let Some(first) = first {
        let records = Scan::open(broker, flows::acts::RECORDS, from_itself(first)).await?;
        known.extend(candidates(records, flow_id).await?);
        known.sort_by_key(|(event, _)| event.stream_sequence);
        known.dedup_by_key(|(event, _)| event.stream_sequence);
    }
    for (event, body) in known {
        reading.add(kinds, event, || body);
    }
    Ok(reading)
}

/// The events of a scan that name the flow in their header or have its key, with their bodies.
async fn candidates(mut scan: Scan, flow_id: Uuid) -> anyhow::Result<Vec<(RecordedEvent, Json)>> {
    let mut found = Vec::new();
    let mut progress = Progress::new("reading the key's events", scan.total());
    let mut read = 0;
    while let Some(message) = scan.next().await? {
        // A message without an envelope belongs to no flow.
        if let Ok(event) = RecordedEvent::read(&message)
            && (event.metadata.correlation_id == flow_id || ids::is_flow_of(flow_id, &event.metadata.key))
        {
            found.push((event, exact::body(&message)));
        }
        read += 1;
        progress.at(read);
    }
    Ok(found)
}

/// Adds the `known` events that precede a scan, and then the scan's.
async fn read_all(
    mut scan: Scan,
    known: Vec<(RecordedEvent, Json)>,
    kinds: &Kinds,
    reading: &mut Reading,
) -> anyhow::Result<()> {
    let mut known = known.into_iter();
    let mut progress = Progress::new("reading the stream", scan.total());
    let mut read = 0;
    while let Some(message) = scan.next().await? {
        if let Ok(event) = RecordedEvent::read(&message) {
            if reading.as_of == 0 {
                let earlier = known.by_ref().take_while(|(known, _)| known.stream_sequence < event.stream_sequence);
                earlier.for_each(|(earlier, body)| reading.add(kinds, earlier, || body));
            }
            reading.as_of = event.stream_sequence;
            reading.add(kinds, event, || exact::body(&message));
        }
        read += 1;
        progress.at(read);
    }
    Ok(())
}

fn from_itself(event: &RecordedEvent) -> DeliverPolicy {
    DeliverPolicy::ByStartSequence { start_sequence: event.stream_sequence }
}

/// Starts with the request that an event descends from, whose time is in the event's id.
fn from_its_causes(event: &RecordedEvent) -> DeliverPolicy {
    if event.metadata.causation_id.is_none() {
        return from_itself(event);
    }
    let stored_at = event.stored_at.as_offset();
    let requested_at = made_at(event.metadata.id).map_or(stored_at, |made| made.min(stored_at));
    DeliverPolicy::ByStartTime { start_time: requested_at - CAUSES_MARGIN }
}

/// Where to start reading a flow. A time-ordered id is generated when its flow begins, so no event of the flow is
/// older.
pub(crate) fn since(flow_id: Uuid) -> DeliverPolicy {
    before(flow_id, CLOCK_OFFSET).unwrap_or(DeliverPolicy::All)
}

/// Starts delivery `margin` before the timestamp in an id, if it has one.
pub(crate) fn before(id: Uuid, margin: Duration) -> Option<DeliverPolicy> {
    let start_time = Timestamp::from_offset(made_at(id)? - margin).as_offset();
    Some(DeliverPolicy::ByStartTime { start_time })
}

/// The timestamp in a time-ordered id.
fn made_at(id: Uuid) -> Option<OffsetDateTime> {
    let made = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ids::millis(id)) * 1_000_000).ok()?;
    matches!(id.get_version_num(), 7 | 8).then_some(made)
}
