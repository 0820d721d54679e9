//! The stored state and progress of one job. No I/O.

use std::collections::BTreeMap;

use envelope::Timestamp;
use protocol::operation::{Action, Overview, Progress, StartRequest, Trouble};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::delivery::dead_letter::refusal::FAILURES_IN_ROW_MAX;
use crate::nats::bucket::StoredEntry;
use crate::store::kv::dead_letters::Letter;
use crate::store::operation::{TROUBLES_MAX, sanitize_reason};
use crate::store::redrive::LetterOutcome;

/// A redrive or discard, with the same fields as the table `mesh.operation`. Its members are in the preview with the same token.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) operation_id: Uuid,
    pub(super) token: Uuid,
    pub(super) action: Action,
    pub(super) state: State,
    stop_reason: Option<String>,
    pub(super) reason: String,
    pub(super) requested_by: String,
    pub(super) requested_at: Timestamp,
    finished_at: Option<Timestamp>,
    pub(super) rate_per_second: u16,
    total: usize,
    /// Members that have an outcome: they are worked on in their order.
    pub(super) done: usize,
    outcomes: BTreeMap<String, i64>,
    troubles: Vec<Trouble>,
    failures_in_row: i32,
    last_signature: Option<String>,
    /// The process that works on the job. It renews its lease regularly; if it stops, another process takes over.
    pub(super) owner: Option<Uuid>,
}

/// The state of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Running,
    Finished,
    /// Stopped before all members were done.
    Stopped,
}

/// A dead letter as it was previewed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: i64,
    pub(super) place: String,
    /// The previewed revision. Any other means that the dead letter has changed.
    pub(super) revision: u64,
    pub(super) name: String,
    pub(super) event_id: Uuid,
    pub(super) subscriber: String,
}

impl From<&StoredEntry<Letter>> for Member {
    fn from(letter: &StoredEntry<Letter>) -> Self {
        let Letter { subscriber, event_id, .. } = &letter.value;
        Self {
            id: letter.id(),
            place: letter.key.clone(),
            revision: letter.revision,
            name: letter.value.name(),
            event_id: *event_id,
            subscriber: subscriber.clone(),
        }
    }
}

impl Job {
    pub(super) fn new(
        request: &StartRequest,
        action: Action,
        total: usize,
        now: Timestamp,
        owner: Option<Uuid>,
    ) -> Self {
        Self {
            operation_id: request.operation_id,
            token: request.token,
            action,
            state: State::Running,
            stop_reason: None,
            reason: sanitize_reason(&request.reason),
            requested_by: sanitize_reason(&request.who),
            requested_at: now,
            finished_at: None,
            rate_per_second: request.rate(),
            total,
            done: 0,
            outcomes: BTreeMap::new(),
            troubles: Vec::new(),
            failures_in_row: 0,
            last_signature: None,
            owner,
        }
    }

    /// Whether `request` repeats the request that started this job.
    pub(super) fn is(&self, request: &StartRequest, action: Action) -> bool {
        self.token == request.token && self.action == action
    }

    /// Returns a copy with another owner, or with none.
    pub(super) fn owned_by(&self, owner: Option<Uuid>) -> Self {
        Self { owner, ..self.clone() }
    }

    pub(super) fn is_running(&self) -> bool {
        self.state == State::Running
    }

    /// Records the next member's outcome. Stops the job if the same failure keeps recurring.
    pub(super) fn conclude(&mut self, member: &Member, outcome: &LetterOutcome, now: Timestamp) {
        self.done += 1;
        *self.outcomes.entry(outcome.code().to_owned()).or_default() += 1;
        if outcome.detail().is_some() && (self.troubles.len() as u64) < TROUBLES_MAX.unsigned_abs() {
            self.troubles.push(Trouble {
                member: member.id,
                event_id: member.event_id,
                subscriber: Some(member.subscriber.clone()),
                outcome: outcome.code().to_owned(),
                detail: outcome.detail().map(sanitize_reason),
            });
        }
        match outcome {
            LetterOutcome::Redriven => {
                self.failures_in_row = 0;
                self.last_signature = None;
            }
            LetterOutcome::Failed { signature, .. } => self.count_failure(signature, now),
            _ => {}
        }
        if self.done >= self.total {
            self.end(State::Finished, None, now);
        }
    }

    fn count_failure(&mut self, signature: &str, now: Timestamp) {
        let is_same = self.last_signature.as_deref() == Some(signature);
        self.failures_in_row = if is_same { self.failures_in_row + 1 } else { 1 };
        self.last_signature = Some(signature.to_owned());
        if self.failures_in_row >= FAILURES_IN_ROW_MAX {
            let why = format!("{} failures in a row: {signature}", self.failures_in_row);
            self.end(State::Stopped, Some(why), now);
        }
    }

    /// Ends it, unless it has ended.
    pub(super) fn end(&mut self, state: State, why: Option<String>, now: Timestamp) {
        if self.is_running() {
            self.state = state;
            self.stop_reason = why;
            self.finished_at = Some(now);
        }
    }

    /// The outcome of a member that is done, if the job's counts and troubles decide it.
    pub(super) fn outcome_of(&self, member: &Member) -> Option<&str> {
        if let Some(trouble) = self.troubles.iter().find(|trouble| trouble.member == member.id) {
            return Some(&trouble.outcome);
        }
        let listed = |outcome: &str| self.troubles.iter().filter(|trouble| trouble.outcome == outcome).count();
        let mut unlisted =
            self.outcomes.iter().filter(|(outcome, count)| count.unsigned_abs() > listed(outcome) as u64);
        let (only, _) = unlisted.next()?;
        unlisted.next().is_none().then_some(only.as_str())
    }

    /// When it ended, or else when it was requested.
    pub(super) fn time(&self) -> Timestamp {
        self.finished_at.unwrap_or(self.requested_at)
    }

    pub(super) fn overview(&self) -> Overview {
        Overview {
            operation_id: self.operation_id,
            action: self.action.as_str().to_owned(),
            state: self.state.as_str().to_owned(),
            stop_reason: self.stop_reason.clone(),
            reason: self.reason.clone(),
            requested_by: self.requested_by.clone(),
            requested_at: self.requested_at.as_offset(),
            finished_at: self.finished_at.map(|at| at.as_offset()),
        }
    }

    pub(super) fn progress(&self) -> Progress {
        Progress {
            overview: self.overview(),
            rate_per_second: i32::from(self.rate_per_second),
            total: i64::try_from(self.total).unwrap_or(i64::MAX),
            outcomes: self.outcomes.clone(),
            troubles: self.troubles.clone(),
        }
    }
}

impl State {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Finished => "finished",
            Self::Stopped => "stopped",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(total: usize) -> Job {
        let request = StartRequest {
            token: Uuid::from_u128(1),
            operation_id: Uuid::from_u128(2),
            reason: "fixed".to_owned(),
            who: "kim".to_owned(),
            rate_per_second: None,
        };
        Job::new(&request, Action::Redrive, total, now(), None)
    }

    fn now() -> Timestamp {
        "2026-01-01T00:00:00.000Z".parse().unwrap()
    }

    fn member() -> Member {
        let name = "send-note.k.1".to_owned();
        let place = format!("dead.{name}");
        let subscriber = "send-note".to_owned();
        Member { id: 17, place, revision: 17, name, event_id: Uuid::from_u128(3), subscriber }
    }

    fn failed(signature: &str) -> LetterOutcome {
        LetterOutcome::Failed { detail: "no paper".to_owned(), signature: signature.to_owned() }
    }

    #[test]
    fn it_is_finished_when_every_member_has_its_outcome() {
        let mut job = job(3);
        for outcome in [LetterOutcome::Redriven, LetterOutcome::Settled, failed("a")] {
            assert!(job.is_running());
            job.conclude(&member(), &outcome, now());
        }
        let progress = job.progress();
        assert_eq!((progress.overview.state.as_str(), progress.total, progress.troubles.len()), ("finished", 3, 1));
        let outcomes: Vec<_> = progress.outcomes.into_iter().collect();
        assert_eq!(outcomes, [("failed", 1), ("redriven", 1), ("settled", 1)].map(|(code, n)| (code.to_owned(), n)));
        assert_eq!(progress.troubles[0].detail.as_deref(), Some("no paper"));
    }

    #[test]
    fn the_same_failure_again_and_again_stops_it() {
        let mut job = job(20);
        for outcome in [failed("a"), failed("a"), failed("b"), failed("a"), failed("a"), failed("a"), failed("a")] {
            job.conclude(&member(), &outcome, now());
            assert!(job.is_running());
        }
        job.conclude(&member(), &LetterOutcome::Redriven, now());
        for _ in 0..4 {
            job.conclude(&member(), &failed("a"), now());
            assert!(job.is_running(), "a success resets the count");
        }
        job.conclude(&member(), &failed("a"), now());
        assert_eq!(job.overview().stop_reason.as_deref(), Some("5 failures in a row: a"));
        // Concluding the last member leaves a stopped job stopped.
        job.done = 19;
        job.conclude(&member(), &LetterOutcome::Settled, now());
        assert_eq!(job.state, State::Stopped);
    }
}
