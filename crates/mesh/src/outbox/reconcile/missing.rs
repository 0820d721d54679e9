//! Which facts does the stream not hold any more.

use futures_util::{StreamExt, TryStreamExt, stream};
use time::OffsetDateTime;

use super::sent::Sent;
use super::stored::{self, Look, LookError};
use crate::nats::Connection;

/// Messages that are asked for at the same time.
const QUESTIONS: usize = 64;

/// Those of the facts that the stream does not hold any more.
pub(super) async fn lost_of(
    connection: Connection,
    look: Look,
    expired: OffsetDateTime,
    facts: Vec<Sent>,
) -> Result<Vec<Sent>, LookError> {
    let questions = stream::iter(facts).map(|fact| {
        let connection = connection.clone();
        async move { Ok::<_, LookError>((!is_held(connection, look, expired, fact).await?).then_some(fact)) }
    });
    let answers: Vec<Option<Sent>> = questions.buffer_unordered(QUESTIONS).try_collect().await?;
    Ok(answers.into_iter().flatten().collect())
}

/// Whether the stream holds a fact where it said it does, or has let it expire.
async fn is_held(connection: Connection, look: Look, expired: OffsetDateTime, fact: Sent) -> Result<bool, LookError> {
    match judge(look, expired, &fact) {
        Some(held) => Ok(held),
        None => Ok(stored::id_at(&connection, fact.stream_sequence).await? == Some(fact.event_id)),
    }
}

/// What the state of the stream alone says about a fact; `None` when its message has to be looked at. What was sent before
/// `expired` may have been let go.
fn judge(look: Look, expired: OffsetDateTime, fact: &Sent) -> Option<bool> {
    if fact.stream_sequence > look.last_sequence {
        return Some(false);
    }
    if fact.stream_sequence < look.first_sequence {
        // In another stream the number says nothing.
        return Some(fact.stream_created == look.created && (!look.only_ages || fact.sent_at < expired));
    }
    None
}

#[cfg(test)]
mod tests;
