//! Reads one subscriber's events from the stream, a page at a time.
//!
//! A service may not create a consumer, and rewinding its own would hold up its other subscribers. So it gets single messages, and
//! hides the round trips by walking several stretches of the stream at once. Gaps, as an erasure leaves them, are passed over.

use std::ops::Range;

use envelope::EventType;
use futures_util::future::try_join_all;

use crate::delivery::Incoming;
use crate::nats::stream::{Stream, StreamError};

/// The number of concurrent requests.
const STRETCHES: usize = 32;

/// The stream sequences of one stretch. With [`STRETCHES`], it bounds a page's memory.
const STRETCH: u16 = 64;

/// Consecutive events of one subscriber.
pub(super) struct Page {
    pub(super) events: Vec<Incoming>,
    /// The sequence at which the next page begins.
    pub(super) next: u64,
}

/// The subject filter for all major versions of an event.
pub(crate) fn filter(event_type: &EventType) -> String {
    format!("evt.{}.>", event_type.qualified_name())
}

/// Reads the first page of `sequences`.
pub(super) async fn read(stream: &Stream, filter: &str, sequences: Range<u64>) -> Result<Page, StreamError> {
    let end = sequences.end;
    let starts = sequences.step_by(STRETCH.into()).take(STRETCHES);
    let stretches =
        try_join_all(starts.map(|start| walk(stream, filter, start..end.min(start + u64::from(STRETCH))))).await?;
    let next = stretches.last().map_or(end, |last| last.next.min(end));
    Ok(Page { events: stretches.into_iter().flat_map(|stretch| stretch.events).collect(), next })
}

async fn walk(stream: &Stream, filter: &str, mut sequences: Range<u64>) -> Result<Page, StreamError> {
    let messages = stream.page(filter, &mut sequences, STRETCH.into()).await?;
    let events = messages.into_iter().map(|it| Incoming::new(it.raw, it.sequence, it.stored_at, false)).collect();
    Ok(Page { events, next: sequences.start })
}
