//! The stored form of one dead letter.

use std::time::Duration;

use envelope::Timestamp;
use protocol::dead::Candidate;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;

use super::{Message, name_of};
use crate::delivery::ParkReason;
use crate::delivery::dead_letter::refusal::Failed;
use crate::delivery::dead_letter::{DeadLetter, State};
use crate::handler::failure::Postponed;
use crate::nats::bucket::StoredEntry;
use crate::store::kv::entry::{self, FailedAttempt};

/// A dead letter, with the same fields as the table `mesh.dead_letter`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::store::kv) struct Letter {
    pub(in crate::store::kv) subscriber: String,
    pub(in crate::store::kv) event_id: Uuid,
    pub(in crate::store::kv) event_type: String,
    pub(in crate::store::kv) partition_key: String,
    pub(in crate::store::kv) correlation_id: Option<Uuid>,
    /// `parked`, `dead` or `discarded`.
    pub(in crate::store::kv) state: String,
    pub(in crate::store::kv) reason: String,
    pub(in crate::store::kv) detail: String,
    pub(in crate::store::kv) attempts: u32,
    pub(in crate::store::kv) history: Vec<FailedAttempt>,
    pub(in crate::store::kv) behind_event: Option<Uuid>,
    pub(in crate::store::kv) stream_sequence: u64,
    pub(in crate::store::kv) build: String,
    pub(in crate::store::kv) message: Message,
    /// The revision and time of the first write, once the dead letter has been rewritten.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::store::kv) first: Option<First>,
    /// The delay before the automatic retry, counted from this write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::store::kv) retry_after_millis: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::store::kv) discarded: Option<Discarded>,
}

/// Number and time of the first write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::store::kv) struct First {
    id: u64,
    kept_at: Timestamp,
}

/// When, by whom and why a dead letter was discarded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::store::kv) struct Discarded {
    pub(in crate::store::kv) at: Timestamp,
    pub(in crate::store::kv) by: String,
    pub(in crate::store::kv) reason: String,
}

/// The state of a discarded dead letter, which no longer blocks its key.
pub(in crate::store::kv) const DISCARDED: &str = "discarded";

/// Details are truncated to this length, so that a dead letter stays below the server's `max_payload`.
const DETAIL_CHARS_MAX: usize = 20_000;

impl Letter {
    pub(super) fn of(letter: &DeadLetter<'_>, history: Vec<FailedAttempt>, message: Message) -> Self {
        Self {
            subscriber: letter.subscriber.to_owned(),
            event_id: letter.event_id,
            event_type: letter.event_type.to_owned(),
            partition_key: letter.key.to_owned(),
            correlation_id: letter.correlation_id,
            state: letter.state.as_str().to_owned(),
            reason: letter.reason.to_owned(),
            detail: shortened(letter.detail),
            attempts: letter.attempts,
            history,
            behind_event: letter.behind,
            stream_sequence: letter.stream_sequence,
            build: letter.build.to_owned(),
            message,
            first: None,
            retry_after_millis: letter.retry_after.map(millis),
            discarded: None,
        }
    }

    /// The suffix of its bucket key, which is the same in every state.
    pub(in crate::store::kv) fn name(&self) -> String {
        name_of(&self.subscriber, &self.partition_key, self.event_id)
    }

    pub(in crate::store::kv) fn is_discarded(&self) -> bool {
        self.state == DISCARDED
    }

    /// Whether it is retried automatically, after its predecessor or its back-off.
    pub(in crate::store::kv) fn is_auto_retried(&self) -> bool {
        self.state == State::Parked.as_str()
            && crate::delivery::dead_letter::refusal::AUTO_RETRIED.contains(&self.reason.as_str())
    }

    pub(in crate::store::kv) fn retry_after(&self) -> Duration {
        Duration::from_millis(self.retry_after_millis.unwrap_or_default())
    }
}

impl StoredEntry<Letter> {
    /// The id that operators use: the revision of its first write, which is unique in the bucket.
    pub(in crate::store::kv) fn id(&self) -> i64 {
        i64::try_from(self.first().id).unwrap_or(i64::MAX)
    }

    fn first(&self) -> First {
        let kept_at = Timestamp::from_offset(self.written_at);
        self.value.first.unwrap_or(First { id: self.revision, kept_at })
    }

    pub(in crate::store::kv) fn kept_at(&self) -> OffsetDateTime {
        self.first().kept_at.as_offset()
    }

    /// Its position in the order of its key.
    pub(in crate::store::kv) fn order(&self) -> (u64, i64) {
        (self.value.stream_sequence, self.id())
    }

    pub(in crate::store::kv) fn candidate(&self) -> Candidate<'_> {
        let Letter { subscriber, reason, state, event_type, partition_key, .. } = &self.value;
        let flow = self.value.correlation_id;
        let event_id = self.value.event_id;
        Candidate { id: self.id(), subscriber, reason, state, event_type, key: partition_key, flow, event_id }
    }

    /// Returns a copy for rewriting, which preserves the id and time of the first write.
    pub(super) fn again(&self) -> Letter {
        Letter { first: Some(self.first()), ..self.value.clone() }
    }

    /// Returns the dead letter after another failure. A discarded one stays discarded.
    pub(in crate::store::kv) fn failed(&self, failure: FailedAttempt, failed: &Failed) -> Letter {
        let mut letter = self.again();
        letter.attempts = failure.attempt;
        entry::remember(&mut letter.history, failure);
        if !letter.is_discarded() {
            failed.state.clone_into(&mut letter.state);
        }
        failed.reason.clone_into(&mut letter.reason);
        letter.detail = shortened(&failed.detail);
        letter.retry_after_millis = failed.retry_after.map(millis);
        letter
    }

    /// Returns the dead letter parked for an automatic retry, with `attempts` used. A discarded one stays as it is.
    pub(in crate::store::kv) fn postponed(&self, postponed: &Postponed, attempts: u32) -> Letter {
        if self.value.is_discarded() {
            return self.again();
        }
        Letter {
            state: State::Parked.as_str().to_owned(),
            reason: ParkReason::Retrying(postponed.delay).code().to_owned(),
            detail: shortened(&postponed.why),
            attempts,
            retry_after_millis: Some(millis(postponed.delay)),
            ..self.again()
        }
    }

    /// Returns the dead letter after a discard.
    pub(in crate::store::kv) fn discarded(&self, discarded: Discarded) -> Letter {
        let discarded = Some(discarded);
        Letter { state: DISCARDED.to_owned(), discarded, retry_after_millis: None, ..self.again() }
    }
}

fn shortened(detail: &str) -> String {
    detail.chars().take(DETAIL_CHARS_MAX).collect()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
