//! The rows of `flow` and `category`, and how they follow from a timeline. Pure.

use std::collections::BTreeSet;

use envelope::Timestamp;
use flows::{FlowState, Kinds, Parts, Timeline, Verdict, Wait, Waits};
use serde::Serialize;
use sha2::{Digest, Sha256};
use sqlx::FromRow;
use time::OffsetDateTime;
use uuid::Uuid;

use super::{Derived, signed, storable};
use crate::clock;

/// How long a flow waits before the services are asked why. Most waits end sooner.
const EXPLAIN_AFTER_MS: i64 = 1_000;
/// The services are asked again after a tenth of the time that a flow has waited, and at least this often.
const EXPLAIN_EVERY_MS_MAX: i64 = 30_000;
/// The same for a flow that rests. There may be very many, and an event ends most rests.
const RESTING_EVERY_MS_MAX: i64 = 300_000;
const UNKNOWN: &str = "unknown";
/// The only cause that a flow can have when it is not open.
pub(crate) const DEAD_LETTER: &str = "dead_letter";

/// Everything about a flow that a list filters by.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, FromRow)]
pub(crate) struct Category {
    pub(crate) kind: Option<String>,
    pub(crate) state: String,
    pub(crate) is_open: bool,
    pub(crate) anomalous: bool,
    pub(crate) cause: Option<String>,
    pub(crate) service: Option<String>,
    /// Sorted, each once.
    pub(crate) events: Vec<String>,
}

/// A category with the number of its flows.
#[derive(Debug, Clone, FromRow)]
pub(crate) struct Counted {
    pub(crate) id: i64,
    #[sqlx(flatten)]
    pub(crate) category: Category,
    #[sqlx(try_from = "i64")]
    pub(crate) flows: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, FromRow)]
pub(crate) struct FlowRecord {
    pub(crate) flow_id: Uuid,
    #[sqlx(flatten)]
    pub(crate) category: Category,
    pub(crate) started_at: OffsetDateTime,
    pub(crate) duration_ms: i64,
    pub(crate) last_sequence: i64,
    pub(crate) event_count: i64,
    pub(crate) due_at: Option<OffsetDateTime>,
    pub(crate) explain_at: Option<OffsetDateTime>,
    pub(crate) key: String,
    pub(crate) last_event: String,
    pub(crate) waiting_for: Vec<String>,
    /// Those of its [leading step](Parts::leading), or 0.
    pub(crate) parts: i64,
    pub(crate) parts_answered: i64,
    /// Its state, if that follows from the services' replies and not from its events.
    pub(crate) state_by_evidence: Option<String>,
}

/// The main cause of a wait. It holds until the flow gets another event.
#[derive(Debug, Clone)]
pub(crate) struct Explanation {
    last_sequence: i64,
    cause: String,
    service: Option<String>,
    expect: Vec<String>,
    /// The flow's state, if it is not that of its timeline.
    state: Option<String>,
    next_at: Option<OffsetDateTime>,
}

impl Category {
    /// A hash of the content, so that no writer has to look it up.
    pub(super) fn id(&self) -> i64 {
        let digest = Sha256::digest(serde_json::to_vec(self).unwrap_or_default());
        i64::from_be_bytes(std::array::from_fn(|index| digest[index]))
    }

    /// The cause, or `unknown` for a late or stuck flow that the services have not been asked about yet.
    pub(crate) fn shown_cause(&self) -> Option<&str> {
        self.overdue_cause().or(self.cause.as_deref())
    }

    pub(crate) fn overdue_cause(&self) -> Option<&str> {
        let is_overdue = [FlowState::Late, FlowState::Stuck].iter().any(|state| state.as_str() == self.state);
        is_overdue.then(|| self.cause.as_deref().unwrap_or(UNKNOWN))
    }

    /// The cause of an open flow that is neither late nor stuck, once the services have been asked.
    pub(crate) fn timely_cause(&self) -> Option<&str> {
        self.cause.as_deref().filter(|_| self.is_open && self.overdue_cause().is_none())
    }

    pub(super) fn is_finished(&self) -> bool {
        !self.is_open && self.kind.is_some()
    }
}

impl Explanation {
    pub(crate) fn new(timeline: &Timeline, waits: &Waits, now: Timestamp) -> Self {
        let main = waits.waits.first();
        let waited = now.unix_millis() - timeline.started_at.unix_millis() - timeline.duration_ms;
        let longest = if waits.verdict == Verdict::Resting { RESTING_EVERY_MS_MAX } else { EXPLAIN_EVERY_MS_MAX };
        // Asking about a flow takes time in proportion to its events, so the pause is at least a millisecond for each.
        let pause = (waited / 10).max(signed(timeline.events.len() as u64)).clamp(EXPLAIN_AFTER_MS, longest);
        let until_due = waits.scheduled.iter().map(|event| event.due_at.unix_millis() - now.unix_millis()).min();
        let pause = pause.min(until_due.unwrap_or(i64::MAX).max(EXPLAIN_EVERY_MS_MAX));
        Self {
            last_sequence: last_sequence(timeline),
            cause: main.map_or(UNKNOWN, Wait::code).to_owned(),
            service: main.map(|wait| wait.service().to_owned()),
            expect: main.map(|wait| wait.expect().to_vec()).unwrap_or_default(),
            state: (waits.state != timeline.state).then(|| waits.state.as_str().to_owned()),
            next_at: Some(clock::at(now.unix_millis() + pause).as_offset()),
        }
    }

    /// For a flow that is not open: the service in which it has a dead letter, or that it has none.
    pub(crate) fn of_closed(flow: &FlowRecord, service: Option<String>) -> Self {
        let cause = if service.is_some() { DEAD_LETTER } else { UNKNOWN };
        Self {
            last_sequence: flow.last_sequence,
            cause: cause.to_owned(),
            service,
            expect: Vec::new(),
            state: None,
            next_at: None,
        }
    }
}

impl FlowRecord {
    pub(crate) fn new(flow: &Derived, kinds: &Kinds, explanation: Option<Explanation>, now: Timestamp) -> Self {
        let timeline = &flow.timeline;
        let is_open = timeline.state.is_open();
        let last_sequence = last_sequence(timeline);
        let applies = |known: &Explanation| is_open || known.cause == DEAD_LETTER;
        let explanation = explanation.filter(|known| applies(known) && known.last_sequence == last_sequence);
        let first_ask = || clock::at(now.unix_millis() + EXPLAIN_AFTER_MS).as_offset();
        let explain_at =
            is_open.then(|| explanation.as_ref().and_then(|known| known.next_at).unwrap_or_else(first_ask));
        let state_by_evidence = explanation.as_ref().filter(|_| is_open).and_then(|known| known.state.clone());
        let awaited = explanation.as_ref().filter(|_| is_open).map(|known| known.expect.clone());
        let (cause, service) = explanation.map(|known| (known.cause, known.service)).unzip();
        let parts = timeline.parts();
        let leading = Parts::leading(&parts);
        let step = leading.map(|parts| &parts.step).or(timeline.expected.first());
        let events: BTreeSet<&str> = timeline.events.iter().map(flows::TimelineEvent::qualified_name).collect();
        let last_event = timeline.events.iter().rfind(|event| !event.is_act()).or(timeline.events.last());
        Self {
            flow_id: timeline.flow_id,
            category: Category {
                kind: timeline.kind.as_deref().map(storable),
                state: state_by_evidence.clone().unwrap_or_else(|| timeline.state.as_str().to_owned()),
                is_open,
                anomalous: !timeline.anomalies.is_empty(),
                cause,
                service: service.flatten().or_else(|| Some(step?.owner.clone())),
                events: events.into_iter().map(str::to_owned).collect(),
            },
            started_at: timeline.started_at.as_offset(),
            duration_ms: timeline.duration_ms,
            last_sequence,
            event_count: signed(flow.event_count),
            due_at: timeline
                .next_change_in_ms(kinds, now)
                .map(|millis| clock::at(now.unix_millis().saturating_add(millis)).as_offset()),
            explain_at,
            key: storable(&timeline.name()),
            last_event: last_event.map(|event| event.qualified_name().to_owned()).unwrap_or_default(),
            waiting_for: step.map(|step| step.expect.clone()).or(awaited).unwrap_or_default(),
            parts: leading.map_or(0, |parts| signed(parts.tally.total as u64)),
            parts_answered: leading.map_or(0, |parts| signed(parts.tally.answered as u64)),
            state_by_evidence,
        }
    }

    pub(super) fn explanation(&self) -> Option<Explanation> {
        let Category { cause, service, .. } = self.category.clone();
        Some(Explanation {
            last_sequence: self.last_sequence,
            cause: cause?,
            service,
            expect: self.waiting_for.clone(),
            state: self.state_by_evidence.clone(),
            next_at: self.explain_at,
        })
    }

    pub(super) fn ended_at(&self) -> Timestamp {
        clock::at(Timestamp::from(self.started_at).unix_millis() + self.duration_ms)
    }
}

fn last_sequence(timeline: &Timeline) -> i64 {
    signed(timeline.events.iter().map(flows::TimelineEvent::last_place).max().unwrap_or_default())
}
