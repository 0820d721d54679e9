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

/// The one stream that carries all facts.
pub const STREAM: &str = crate::client::STREAM;

/// How far the clock that made an id may be ahead of the server's.
const CLOCK_OFFSET: Duration = Duration::from_secs(3_600);

/// The facts of a flow, copies included.
#[derive(Debug, Clone, PartialEq)]
pub struct Found {
    /// In the order of the stream.
    pub facts: Vec<RecordedEvent>,
    /// What was stored since the flow began, when that was too much to look through for facts about other keys than its own.
    pub unread: Option<u64>,
}

/// The facts of a flow that are stored now, found among `most` at most.
///
/// A flow begins with a fact about its own key, and most others are about that too: they share a bucket, and its id tells when
/// it began. From there on, any fact may be one of it. When nothing is found so, everything is read.
///
/// # Errors
/// When the stream cannot be read.
pub async fn flow(broker: &Broker, flow_id: Uuid, most: u64) -> anyhow::Result<Found> {
    named(broker, &flow_id.into(), most).await
}

/// The same by id or by key. A key that its own bucket does not hold is looked for further only among `most` events.
///
/// # Errors
/// When the stream cannot be read.
pub async fn named(broker: &Broker, name: &FlowName, most: u64) -> anyhow::Result<Found> {
    Ok(with_bodies(broker, name, most).await?.0)
}

/// Like [`named`], with the exact bodies of the events.
pub(super) async fn with_bodies(broker: &Broker, name: &FlowName, most: u64) -> anyhow::Result<(Found, Bodies)> {
    let (flow_id, mut bodies) = (name.id(), Bodies::new());
    let mut own = stored(Scan::open(broker, &name.subjects(), since(flow_id)).await?, flow_id, &mut bodies).await?;
    if name.may_be_derived() && own.iter().all(|fact| ids::flow(&fact.metadata.key) != flow_id) {
        // They are in this bucket by chance, and the flow began in another.
        own.clear();
    }
    let first = own.first().map(|fact| fact.stream_sequence);
    let from = first.map_or(DeliverPolicy::All, |start_sequence| DeliverPolicy::ByStartSequence { start_sequence });
    let everything = Scan::open(broker, "evt.>", from).await?;
    let total = everything.total();
    // The limit is on the messages of other flows, so that a long flow does not use it up.
    if (first.is_some() || name.is_key()) && total.saturating_sub(own.len() as u64) > most {
        return Ok((Found { facts: own, unread: Some(total) }, bodies));
    }
    let facts = stored(everything, flow_id, &mut bodies).await?;
    Ok((Found { facts, unread: None }, bodies))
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

/// A time-ordered id was made when its flow began, and no fact of it is older.
pub(crate) fn since(flow_id: Uuid) -> DeliverPolicy {
    before(flow_id, CLOCK_OFFSET).unwrap_or(DeliverPolicy::All)
}

/// From `margin` before the time in an id, if it has one.
pub(crate) fn before(id: Uuid, margin: Duration) -> Option<DeliverPolicy> {
    let made = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ids::millis(id)) * 1_000_000).ok()?;
    let start_time = Timestamp::from_offset(made - margin).as_offset();
    matches!(id.get_version_num(), 7 | 8).then_some(DeliverPolicy::ByStartTime { start_time })
}
