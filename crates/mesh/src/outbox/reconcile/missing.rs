//! Finds the sent events that the stream no longer holds.

use futures_util::{StreamExt, TryStreamExt, stream};
use time::OffsetDateTime;

use super::sent::Sent;
use super::stored::{self, Look, StreamReadError};
use crate::nats::Connection;

/// The number of concurrent message lookups.
const CONCURRENT_LOOKUPS: usize = 64;

/// Returns the given events that the stream no longer holds.
pub(super) async fn lost_of(
    connection: Connection,
    look: Look,
    expired: OffsetDateTime,
    events: Vec<Sent>,
) -> Result<Vec<Sent>, StreamReadError> {
    let lookups = stream::iter(events).map(|event| {
        let connection = connection.clone();
        async move { Ok::<_, StreamReadError>((!is_held(connection, look, expired, event).await?).then_some(event)) }
    });
    let answers: Vec<Option<Sent>> = lookups.buffer_unordered(CONCURRENT_LOOKUPS).try_collect().await?;
    Ok(answers.into_iter().flatten().collect())
}

/// Whether the stream holds the event at its acknowledged sequence, or has let it expire.
async fn is_held(
    connection: Connection,
    look: Look,
    expired: OffsetDateTime,
    event: Sent,
) -> Result<bool, StreamReadError> {
    match judge(look, expired, &event) {
        Some(held) => Ok(held),
        None => Ok(stored::id_at(&connection, event.stream_sequence).await? == Some(event.event_id)),
    }
}

/// Decides from the stream's state alone whether an event is accounted for; `None` if its message must be looked up. Events
/// sent before `expired` may have aged out.
fn judge(look: Look, expired: OffsetDateTime, event: &Sent) -> Option<bool> {
    if event.stream_sequence > look.last_sequence {
        return Some(false);
    }
    if event.stream_sequence < look.first_sequence {
        // The sequence is meaningless in a recreated stream.
        return Some(event.stream_created == look.created && (!look.only_ages || event.sent_at < expired));
    }
    None
}

#[cfg(test)]
mod tests;
