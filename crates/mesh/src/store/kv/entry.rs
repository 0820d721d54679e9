//! What the inbox bucket says about one delivery, and what follows from it. Pure.

use envelope::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::delivery::Next;
use crate::delivery::content::Content;

/// The newest failures that are kept. The others were logged.
const HISTORY_MAX: usize = 32;

/// An error is kept up to here, so that an entry stays far below what the server takes.
const ERROR_CHARS_MAX: usize = 2_000;

/// One delivery: a fact and a subscriber.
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
    /// Of a claim: there is a letter of the delivery, which is being run again, for this operation, or by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) redrive: Option<Redrive>,
    /// What a settled delivery said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) content: Option<Content>,
}

/// What a kept delivery is run again for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Redrive {
    Operation(Uuid),
    /// Nothing is before it in its key any more, or its time has come.
    Itself,
}

/// How far a delivery is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    /// An execution has begun.
    Claimed,
    /// It ended without settling the delivery.
    Failed,
    /// Done.
    Settled,
    /// There is a dead letter of it.
    Kept,
}

/// One line of the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FailedAttempt {
    pub(super) attempt: u32,
    pub(super) at: Timestamp,
    pub(super) error: String,
    /// The build that ran a letter again, and for which operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) build: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) operation: Option<Uuid>,
}

/// What precedes an execution.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Begin {
    /// It is this one; nothing is to be written.
    Go(u32),
    /// It is the one of this entry, once that is written.
    Write(Entry),
    /// Another process may be executing the handler.
    Elsewhere,
}

/// What precedes an execution of a delivery that is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Requeue {
    /// It is the one of this entry, once that is written.
    Write(Entry),
    /// It is this one; an outage was met by it before.
    Ours(u32),
    /// Nothing is left to do.
    Settled,
    /// Another process may be executing the handler.
    Elsewhere,
    /// A process ended in the middle of this execution, which was for the same operation.
    CutOff(u32),
    /// Nothing would tell a repeat from the first.
    Forgotten,
}

/// What a claim meets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Claim {
    /// Nothing, or the claim of this very execution: this is to be written.
    Write(Entry),
    /// The delivery was settled or kept.
    Duplicate,
    /// Something that has to be counted first.
    Recount,
}

impl Entry {
    pub(super) fn claimed(attempt: u32, instance: Uuid, history: Vec<FailedAttempt>) -> Self {
        Self { state: State::Claimed, attempt, instance, history, no_effect: None, redrive: None, content: None }
    }

    fn redriven(attempt: u32, instance: Uuid, redrive: Redrive) -> Self {
        Self { redrive: Some(redrive), ..Self::claimed(attempt, instance, Vec::new()) }
    }

    /// Whether no message of the delivery is needed any more: it is settled, or there is a letter of it.
    pub(super) fn is_concluded(&self) -> bool {
        matches!(self.state, State::Settled | State::Kept) || self.redrive.is_some()
    }

    /// Whether it is the claim under which execution number `attempt` of a letter runs.
    pub(super) fn is_redrive(&self, attempt: u32) -> bool {
        self.state == State::Claimed && self.redrive.is_some() && self.attempt == attempt
    }

    /// The entry once the delivery is settled.
    pub(super) fn settled(attempt: u32, instance: Uuid, no_effect: Option<&str>) -> Self {
        let no_effect = no_effect.map(ToOwned::to_owned);
        Self { state: State::Settled, attempt, instance, history: Vec::new(), no_effect, redrive: None, content: None }
    }

    /// The same with the history of what was `found`, and what that was run for.
    pub(super) fn over(self, found: Option<&Self>) -> Self {
        let (history, redrive) = found.map(|found| (found.history.clone(), found.redrive)).unwrap_or_default();
        Self { history, redrive, ..self }
    }

    /// The entry once there is a dead letter; that has the history.
    pub(super) fn kept(attempt: u32, instance: Uuid) -> Self {
        Self {
            state: State::Kept,
            attempt,
            instance,
            history: Vec::new(),
            no_effect: None,
            redrive: None,
            content: None,
        }
    }
}

/// Which execution begins. `lapsed` says that a claim of another process has stood longer than an execution takes.
///
/// When nothing was written down about a redelivery, one earlier execution is assumed: it may have been cut off. A claim
/// that another process left counts as an execution. One of this process is what an unknown answer left: the process
/// knows that it is executing nothing.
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

/// The entry after a failure; none when the delivery is concluded, as by an execution that took too long and ended well.
pub(super) fn failed(found: Option<&Entry>, failure: &FailedAttempt, instance: Uuid) -> Option<Entry> {
    if found.is_some_and(Entry::is_concluded) {
        return None;
    }
    let attempt = found.map_or(0, |entry| entry.attempt).max(failure.attempt);
    let mut history = found.map(|entry| entry.history.clone()).unwrap_or_default();
    remember(&mut history, failure.clone());
    Some(Entry { state: State::Failed, attempt, instance, history, no_effect: None, redrive: None, content: None })
}

/// The entry with one more line in its history, and else as it was; none when there is none, or nothing is open.
pub(super) fn noted(found: Option<&Entry>, failure: &FailedAttempt) -> Option<Entry> {
    let mut noted = found.filter(|entry| !entry.is_concluded())?.clone();
    remember(&mut noted.history, failure.clone());
    Some(noted)
}

/// Adds a failure to a history that stays small.
pub(super) fn remember(history: &mut Vec<FailedAttempt>, failure: FailedAttempt) {
    let error = failure.error.chars().take(ERROR_CHARS_MAX).collect();
    history.push(FailedAttempt { error, ..failure });
    let surplus = history.len().saturating_sub(HISTORY_MAX);
    history.drain(..surplus);
}

/// Whether a delivery of which there is a letter may be run again, and as which execution; `counted` are those that the
/// letter knows. `lapsed` as above.
///
/// A claim that another process left in the middle of an operation is not taken over blindly: its effect may have happened,
/// and a person decides. What goes on by itself is counted and tried again, like any delivery.
pub(super) fn requeue(found: Option<&Entry>, counted: u32, instance: Uuid, redrive: Redrive, lapsed: bool) -> Requeue {
    let Some(entry) = found else { return Requeue::Forgotten };
    let next = || Requeue::Write(Entry::redriven(entry.attempt.max(counted) + 1, instance, redrive));
    match (entry.state, entry.redrive) {
        (State::Settled, _) => Requeue::Settled,
        (State::Kept | State::Failed, _) => next(),
        (State::Claimed, Some(_)) if entry.instance == instance => Requeue::Ours(entry.attempt),
        (State::Claimed, _) if !lapsed => Requeue::Elsewhere,
        (State::Claimed, Some(Redrive::Operation(_))) if entry.redrive == Some(redrive) => {
            Requeue::CutOff(entry.attempt)
        }
        (State::Claimed, _) => next(),
    }
}

/// The same for a delivery that is read under another id than the one under which it was kept: nothing need be there.
pub(super) fn requeue_renamed(
    found: Option<&Entry>,
    counted: u32,
    instance: Uuid,
    redrive: Redrive,
    lapsed: bool,
) -> Requeue {
    match requeue(found, counted, instance, redrive, lapsed) {
        Requeue::Forgotten => Requeue::Write(Entry::redriven(counted + 1, instance, redrive)),
        found => found,
    }
}

#[cfg(test)]
mod tests;
