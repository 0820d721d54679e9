//! The inbox entry of one delivery, and its state transitions. No I/O.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::delivery::Next;
use crate::delivery::content::Content;

/// The number of most recent failures that are stored. Older ones are only in the log.
const HISTORY_MAX: usize = 32;

/// Errors are truncated to this length, so that an entry stays far below the server's `max_payload`.
const ERROR_CHARS_MAX: usize = 2_000;

/// The state of one delivery: one event and one subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) state: State,
    /// The number of the execution that the state is about.
    pub(super) attempt: u32,
    /// The process that wrote it.
    pub(super) instance: Uuid,
    /// Failed executions, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) history: Vec<FailedAttempt>,
    /// Why a settled delivery changed nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) no_effect: Option<String>,
    /// Set on a claim that reruns a dead letter, for an operation or automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) redrive: Option<Redrive>,
    /// The content digest of a settled delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) content: Option<Content>,
}

/// The reason why a dead letter is rerun.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Redrive {
    Operation(Uuid),
    /// An automatic retry: its predecessor is resolved, or its back-off has ended.
    #[serde(rename = "itself")]
    Automatic,
}

/// The state of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    /// An execution has begun.
    Claimed,
    /// The execution ended without settling the delivery.
    Failed,
    /// Done.
    Settled,
    /// The delivery is dead-lettered.
    #[serde(rename = "kept")]
    DeadLettered,
}

/// One line of the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FailedAttempt {
    pub(super) attempt: u32,
    pub(super) at: Timestamp,
    pub(super) error: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stack: Option<String>,
    /// The build that reran a dead letter, and for which operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) build: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) operation: Option<Uuid>,
}

/// The decision before an execution.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Begin {
    /// Run this attempt; no write is needed.
    Go(u32),
    /// Write this entry, then run its attempt.
    Write(Entry),
    /// Another process may be executing the handler.
    Elsewhere,
}

/// The decision before rerunning a dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Requeue {
    /// Write this entry, then run its attempt.
    Write(Entry),
    /// Resume this attempt, which an outage interrupted in this process.
    Ours(u32),
    /// Nothing is left to do.
    Settled,
    /// Another process may be executing the handler.
    Elsewhere,
    /// A process died during this attempt, which was for the same operation.
    Interrupted(u32),
}

/// The result of trying to claim a delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Claim {
    /// There is no entry, or only this execution's own claim: write this entry.
    Write(Entry),
    /// The delivery was settled or dead-lettered.
    Duplicate,
    /// Another execution has left an entry, which must be counted first.
    Recount,
}

impl Entry {
    pub(super) fn claimed(attempt: u32, instance: Uuid, history: Vec<FailedAttempt>) -> Self {
        Self { state: State::Claimed, attempt, instance, history, no_effect: None, redrive: None, content: None }
    }

    fn redriven(attempt: u32, instance: Uuid, redrive: Redrive) -> Self {
        Self { redrive: Some(redrive), ..Self::claimed(attempt, instance, Vec::new()) }
    }

    /// Whether the delivery is settled or dead-lettered, so that its message is no longer needed.
    pub(super) fn is_concluded(&self) -> bool {
        matches!(self.state, State::Settled | State::DeadLettered) || self.redrive.is_some()
    }

    /// Whether this is the claim for execution number `attempt` of a dead letter.
    pub(super) fn is_redrive(&self, attempt: u32) -> bool {
        self.state == State::Claimed && self.redrive.is_some() && self.attempt == attempt
    }

    /// The entry once the delivery is settled.
    pub(super) fn settled(attempt: u32, instance: Uuid, no_effect: Option<&str>) -> Self {
        let no_effect = no_effect.map(ToOwned::to_owned);
        Self { state: State::Settled, attempt, instance, history: Vec::new(), no_effect, redrive: None, content: None }
    }

    /// Returns this entry with the history and redrive reason of `found`.
    pub(super) fn over(self, found: Option<&Self>) -> Self {
        let (history, redrive) = found.map(|found| (found.history.clone(), found.redrive)).unwrap_or_default();
        Self { history, redrive, ..self }
    }

    /// The entry of a dead-lettered delivery. The dead letter holds the history.
    pub(super) fn dead_lettered(attempt: u32, instance: Uuid) -> Self {
        Self {
            state: State::DeadLettered,
            attempt,
            instance,
            history: Vec::new(),
            no_effect: None,
            redrive: None,
            content: None,
        }
    }
}

/// Decides which execution begins. `lapsed` means that another process's claim is older than the longest execution.
///
/// If a redelivery has no entry, one earlier execution is assumed, since it may have been interrupted. A claim that another
/// process abandoned counts as an execution. A claim of this process is left over from a write with an unknown outcome: the
/// process knows that it is executing nothing.
pub(super) fn begin(found: Option<&Entry>, next: Next, instance: Uuid, lapsed: bool) -> Begin {
    match (next, found) {
        (Next::First, _) => Begin::Go(1),
        (_, Some(entry)) if entry.is_concluded() => Begin::Go(entry.attempt),
        (Next::Counted(attempt), None) => Begin::Go(attempt),
        (Next::Counted(attempt), Some(entry)) if entry.instance == instance => Begin::Go(attempt),
        (Next::Count | Next::Failed(_), None) => Begin::Write(Entry::claimed(2, instance, Vec::new())),
        (_, Some(entry)) if entry.state == State::Claimed && entry.instance == instance => Begin::Go(entry.attempt),
        (_, Some(entry)) if entry.state == State::Claimed && !lapsed => Begin::Elsewhere,
        (_, Some(entry)) => Begin::Write(Entry::claimed(entry.attempt + 1, instance, entry.history.clone())),
    }
}

/// Whether execution number `attempt` may enter the handler.
pub(super) fn claim(found: Option<&Entry>, attempt: u32, instance: Uuid) -> Claim {
    match found {
        None => Claim::Write(Entry::claimed(attempt, instance, Vec::new())),
        Some(entry) if entry.is_concluded() => Claim::Duplicate,
        Some(entry) if entry.state == State::Claimed && entry.instance == instance && entry.attempt == attempt => {
            Claim::Write(entry.clone())
        }
        Some(_) => Claim::Recount,
    }
}

/// The entry after a failure; `None` if the delivery is concluded, for example by a timed-out execution that later succeeded.
pub(super) fn failed(found: Option<&Entry>, failure: &FailedAttempt, instance: Uuid) -> Option<Entry> {
    if found.is_some_and(Entry::is_concluded) {
        return None;
    }
    let attempt = found.map_or(0, |entry| entry.attempt).max(failure.attempt);
    let mut history = found.map(|entry| entry.history.clone()).unwrap_or_default();
    remember(&mut history, failure.clone());
    Some(Entry { state: State::Failed, attempt, instance, history, no_effect: None, redrive: None, content: None })
}

/// Appends a failure to the entry's history, changing nothing else; `None` if the entry is missing or concluded.
pub(super) fn noted(found: Option<&Entry>, failure: &FailedAttempt) -> Option<Entry> {
    let mut noted = found.filter(|entry| !entry.is_concluded())?.clone();
    remember(&mut noted.history, failure.clone());
    Some(noted)
}

/// Adds a failure to a history that stays small.
pub(super) fn remember(history: &mut Vec<FailedAttempt>, failure: FailedAttempt) {
    let error = failure.error.chars().take(ERROR_CHARS_MAX).collect();
    if let Some(previous) = history.last_mut() {
        previous.stack = None;
    }
    history.push(FailedAttempt { error, ..failure });
    let surplus = history.len().saturating_sub(HISTORY_MAX);
    history.drain(..surplus);
}

/// Decides whether a dead letter may be rerun, and as which execution. `counted` is the dead letter's attempt count, and
/// `lapsed` is as in [`begin`]. An old dead letter has no entry any more, and neither has one that this build reads under another id.
///
/// A claim that another process abandoned during an operation is not taken over blindly: its effect may have happened, so an
/// operator decides. An automatic retry is counted and tried again, like any delivery.
pub(super) fn requeue(found: Option<&Entry>, counted: u32, instance: Uuid, redrive: Redrive, lapsed: bool) -> Requeue {
    let Some(entry) = found else { return Requeue::Write(Entry::redriven(counted + 1, instance, redrive)) };
    let next = || Requeue::Write(Entry::redriven(entry.attempt.max(counted) + 1, instance, redrive));
    match (entry.state, entry.redrive) {
        (State::Settled, _) => Requeue::Settled,
        (State::DeadLettered | State::Failed, _) => next(),
        (State::Claimed, Some(_)) if entry.instance == instance => Requeue::Ours(entry.attempt),
        (State::Claimed, _) if !lapsed => Requeue::Elsewhere,
        (State::Claimed, Some(Redrive::Operation(_))) if entry.redrive == Some(redrive) => {
            Requeue::Interrupted(entry.attempt)
        }
        (State::Claimed, _) => next(),
    }
}

#[cfg(test)]
mod tests;
