//! A letter has one end, although a discard and a redrive write to different buckets.
//!
//! Each writes first and looks then: a redrive claims the delivery and reads the letter again, a discard marks the letter and reads
//! the claim. At least one of them sees the other. The redrive gives way when it does; otherwise the discard waits for its end.

use std::sync::Arc;

use envelope::{RawMessage, Timestamp};
use uuid::Uuid;

use super::operation::{Member, Operation, Outcome};
use super::redriver::{End, KvRedriver, Run};
use crate::base::metrics;
use crate::delivery::Incoming;
use crate::nats::bucket::{KvError, Placed};
use crate::store::kv::dead_letters::{Discarded, Letter, place_of_key};
use crate::store::kv::entry::State;

impl Member {
    /// Whether the letter was discarded after it was shown. A redrive of one that was shown as discarded is meant to undo that.
    pub(super) fn was_discarded_since(&self, letter: &Placed<Letter>) -> bool {
        letter.value.is_discarded() && letter.key != self.place
    }
}

pub(super) fn discarded_meanwhile() -> End {
    refused("discarded meanwhile")
}

fn refused(why: &str) -> End {
    End::Outcome(Outcome::Refused(why.to_owned()))
}

impl KvRedriver {
    /// Discards a letter that still is what was shown.
    pub(super) async fn discard_one(&self, member: &Member, operation: &Operation) -> Result<End, KvError> {
        let Some(letter) = self.letters().find(&member.name).await? else { return Ok(End::Outcome(Outcome::Settled)) };
        let (_, read_as) = self.incoming(&letter).await?;
        if !letter.value.is_discarded() {
            if letter.revision != member.revision {
                return Ok(refused("it changed after it was shown"));
            }
            if self.is_running(&letter.value, read_as).await? {
                return Ok(refused("its handler is running"));
            }
            let (by, reason) = (operation.requested_by.clone(), operation.reason.clone());
            match self.letters().rewrite(&letter, &letter.discarded(Discarded { at: self.now(), by, reason })).await {
                Err(KvError::Conflict { .. }) => return Ok(refused("it changed after it was shown")),
                written => written?,
            }
        }
        // Also after a process that ended before it took the letter from its old place.
        self.letters().forget_waiting(&member.name).await?;
        if self.is_running(&letter.value, read_as).await? {
            return Ok(End::Again);
        }
        if self.inbox().state(read_as, &letter.value.subscriber).await? == Some(State::Settled) {
            self.letters().remove(&member.name).await?;
            return Ok(End::Outcome(Outcome::Settled));
        }
        metrics::discarded(1);
        Ok(End::Outcome(Outcome::Discarded))
    }

    async fn is_running(&self, letter: &Letter, read_as: Uuid) -> Result<bool, KvError> {
        let Some(&subscriber) = self.subscribers().get(letter.subscriber.as_str()) else { return Ok(false) };
        let is_running_here = self.is_at_work(&place_of_key(subscriber, &letter.partition_key));
        self.inbox().is_being_redriven(read_as, subscriber, is_running_here).await
    }

    /// Gives the claim back when the letter was discarded before it was written.
    pub(super) async fn yields_to_discard(&self, run: &Run<'_>, read_as: Uuid) -> Result<bool, KvError> {
        let name = run.subscriber.name();
        if run.held.value.is_discarded() || self.inbox().is_unrecorded(read_as, name) {
            return Ok(false);
        }
        let now = self.letters().find(&run.held.value.name()).await?;
        let is_discarded = now.is_some_and(|letter| letter.value.is_discarded());
        if is_discarded {
            self.inbox().keep_on(name, read_as, run.attempt, run.attempt.saturating_sub(1)).await?;
        }
        Ok(is_discarded)
    }

    /// The message of a letter, and the id under which this build claims it.
    pub(super) async fn incoming(&self, held: &Placed<Letter>) -> Result<(Arc<Incoming>, Uuid), KvError> {
        let Letter { event_id, subscriber, message, stream_sequence, .. } = &held.value;
        let raw = self.letters().raw(*event_id, subscriber, message).await?.unwrap_or_else(|spoilt| {
            tracing::error!(%spoilt, letter = held.id(), "the message of a dead letter cannot be put together");
            RawMessage { subject: String::new(), headers: Vec::new(), body: Vec::new() }
        });
        let incoming = Incoming::new(raw, *stream_sequence, Timestamp::from_offset(held.kept_at()), true);
        // Without an envelope it has the id of its bytes, which went by the time at which they were stored.
        let read_as = if incoming.metadata().is_ok() { incoming.id() } else { *event_id };
        Ok((Arc::new(incoming), read_as))
    }
}
