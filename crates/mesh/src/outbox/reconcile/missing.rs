//! Finds the sent events that the stream no longer holds.

use futures_util::{StreamExt, TryStreamExt, stream};
use time::OffsetDateTime;

use super::sent::Sent;
use crate::nats::stream::{Stream, StreamError, StreamState};

/// The number of concurrent message lookups.
const CONCURRENT_LOOKUPS: usize = 64;

/// Returns the given events that the stream no longer holds.
pub(super) async fn lost_of(
    stream: &Stream,
    state: StreamState,
    expired: OffsetDateTime,
    events: Vec<Sent>,
) -> Result<Vec<Sent>, StreamError> {
    let lookups = stream::iter(events).map(|event| async move {
        Ok::<_, StreamError>((!is_held(stream, state, expired, event).await?).then_some(event))
    });
    let answers: Vec<Option<Sent>> = lookups.buffer_unordered(CONCURRENT_LOOKUPS).try_collect().await?;
    Ok(answers.into_iter().flatten().collect())
}

/// Whether the stream holds the event at its acknowledged sequence, or has let it expire.
async fn is_held(
    stream: &Stream,
    state: StreamState,
    expired: OffsetDateTime,
    event: Sent,
) -> Result<bool, StreamError> {
    match judge(state, expired, &event) {
        Some(held) => Ok(held),
        None => Ok(stream.id_at(event.stream_sequence.unsigned_abs()).await? == Some(event.event_id)),
    }
}

/// Decides from the stream's state alone whether an event is accounted for; `None` if its message must be looked up. Events
/// sent before `expired` may have aged out.
fn judge(state: StreamState, expired: OffsetDateTime, event: &Sent) -> Option<bool> {
    let sequence = event.stream_sequence.unsigned_abs();
    if sequence > state.last_sequence {
        return Some(false);
    }
    if sequence < state.first_sequence {
        // The sequence is meaningless in a recreated stream.
        return Some(event.stream_created == state.created && (!state.only_ages || event.sent_at < expired));
    }
    None
}

#[cfg(test)]
mod tests;
