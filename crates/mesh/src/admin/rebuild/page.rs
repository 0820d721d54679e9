//! Reads a read model's events from the stream, a page at a time.
//!
//! A service may not create a consumer, and rewinding its own would hold up its other subscribers. So it gets single messages, and
//! hides the round trips by walking several stretches of the stream at once. Gaps, as an erasure leaves them, are passed over.

use std::ops::Range;

use futures_util::future::try_join_all;

use crate::delivery::Incoming;
use crate::nats::stream::{Stream, StreamError};

/// The number of concurrent requests.
const STRETCHES: usize = 32;

/// The stream sequences of one stretch. With [`STRETCHES`], it bounds a page's memory.
const STRETCH: u16 = 64;

/// Consecutive events of one read model.
pub(super) struct Page {
    pub(super) events: Vec<Incoming>,
    /// The sequence at which the next page begins.
    pub(super) next: u64,
}

/// The subject filter for all major versions of the event `<domain>.<event>`.
pub(crate) fn filter(event: &str) -> String {
    format!("evt.{event}.>")
}

/// Reads the first page of `sequences`, with these events in stream order.
pub(super) async fn read(stream: &Stream, events: &[String], sequences: Range<u64>) -> Result<Page, StreamError> {
    let mut page = Page { events: Vec::new(), next: sequences.end };
    for event in events {
        let one = read_one(stream, &filter(event), sequences.clone()).await?;
        page.events.extend(one.events);
        page.next = page.next.min(one.next);
    }
    page.events.sort_by_key(Incoming::stream_sequence);
    Ok(page)
}

/// Every filter's page covers the same sequences, and only then skips to its own next match.
async fn read_one(stream: &Stream, filter: &str, sequences: Range<u64>) -> Result<Page, StreamError> {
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
