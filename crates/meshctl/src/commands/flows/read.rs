//! Finds the events of one flow in the stream.

use std::time::Duration;

use async_nats::jetstream::consumer::DeliverPolicy;
use envelope::{Timestamp, ids};
use flows::RecordedEvent;
use time::OffsetDateTime;
use uuid::Uuid;

use super::exact::{self, Bodies};
use super::name::FlowName;
use crate::base::output::Progress;
use crate::client::broker::Broker;
use crate::client::reader::Scan;

/// The single stream that carries all events.
pub const STREAM: &str = crate::client::STREAM;

/// How far the clock that generated an id may be ahead of the server's.
const CLOCK_OFFSET: Duration = Duration::from_secs(3_600);

/// The events of a flow, including duplicates.
#[derive(Debug, Clone, PartialEq)]
pub struct FlowEvents {
    /// The events, in stream order.
    pub facts: Vec<RecordedEvent>,
    /// The number of events stored since the flow began, if there were too many to search for its events on other keys.
    pub unread: Option<u64>,
}

#[doc(hidden)]
pub use FlowEvents as Found;

/// Finds a flow's stored events, searching at most `most` events of other flows.
///
/// A flow's first event and most later ones have the flow's own key, so they share a bucket, and the flow's id gives its start
/// time. Any event after the first may also belong to the flow. If the bucket has no event of the flow, the whole stream is
/// read.
///
/// # Errors
/// When the stream cannot be read.
pub async fn flow(broker: &Broker, flow_id: Uuid, most: u64) -> anyhow::Result<FlowEvents> {
    named(broker, &flow_id.into(), most).await
}

/// Like [`flow`], by id or by key. A key that is not in its own bucket is searched for only among `most` events.
///
/// # Errors
/// When the stream cannot be read.
pub async fn named(broker: &Broker, name: &FlowName, most: u64) -> anyhow::Result<FlowEvents> {
    Ok(with_bodies(broker, name, most).await?.0)
}

/// Like [`named`], with the exact bodies of the events.
pub(super) async fn with_bodies(broker: &Broker, name: &FlowName, most: u64) -> anyhow::Result<(FlowEvents, Bodies)> {
    let (flow_id, mut bodies) = (name.id(), Bodies::new());
    let mut own = stored(Scan::open(broker, &name.subjects(), since(flow_id)).await?, flow_id, &mut bodies).await?;
    if name.may_be_derived() && own.iter().all(|event| ids::flow(&event.metadata.key) != flow_id) {
        // These events are in this bucket by chance; the flow began in another.
        own.clear();
    }
    let first = own.first().map(|event| event.stream_sequence);
    let from = first.map_or(DeliverPolicy::All, |start_sequence| DeliverPolicy::ByStartSequence { start_sequence });
    let everything = Scan::open(broker, "evt.>", from).await?;
    let total = everything.total();
    // The limit counts only the messages of other flows, so that a long flow does not exhaust it.
    if (first.is_some() || name.is_key()) && total.saturating_sub(own.len() as u64) > most {
        return Ok((FlowEvents { facts: own, unread: Some(total) }, bodies));
    }
    let events = stored(everything, flow_id, &mut bodies).await?;
    Ok((FlowEvents { facts: events, unread: None }, bodies))
}

async fn stored(mut scan: Scan, flow_id: Uuid, bodies: &mut Bodies) -> anyhow::Result<Vec<RecordedEvent>> {
    let (mut events, mut read) = (Vec::new(), 0);
    let mut progress = Progress::new("reading the stream", scan.total());
    while let Some(message) = scan.next().await? {
        // A message without an envelope belongs to no flow.
        if let Some(event) = RecordedEvent::read(&message).ok().filter(|event| event.metadata.correlation_id == flow_id)
        {
            bodies.insert(event.stream_sequence, exact::body(&message));
            events.push(event);
        }
        read += 1;
        progress.at(read);
    }
    Ok(events)
}

/// Where to start reading a flow. A time-ordered id is generated when its flow begins, so no event of the flow is older.
pub(crate) fn since(flow_id: Uuid) -> DeliverPolicy {
    before(flow_id, CLOCK_OFFSET).unwrap_or(DeliverPolicy::All)
}

/// Starts delivery `margin` before the timestamp in an id, if it has one.
pub(crate) fn before(id: Uuid, margin: Duration) -> Option<DeliverPolicy> {
    let made = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ids::millis(id)) * 1_000_000).ok()?;
    let start_time = Timestamp::from_offset(made - margin).as_offset();
    matches!(id.get_version_num(), 7 | 8).then_some(DeliverPolicy::ByStartTime { start_time })
}
