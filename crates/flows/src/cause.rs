//! Diagnoses why a step of a flow is still open.

mod text;

use std::borrow::Borrow;

use contracts::catalogue::{Reaction, ServiceEntry};
use control::explain::Delivered;
use control::explain::FAILED_AFTER_CLAIM;
use control::subscriber::PAUSED;
use envelope::Timestamp;
use serde::Serialize;
use uuid::Uuid;

use super::evidence::Evidence;
use super::heartbeat::Retry;
use super::progress::Expected;
use super::timeline::{Timeline, TimelineEvent};

/// Why one step is open, and which service owes it.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Why {
    /// The service that owes the step.
    pub service: String,
    /// Any of these settles it, `<domain>.<event>`.
    pub expect: Vec<String>,
    /// The cause.
    #[serde(flatten, serialize_with = "with_code")]
    pub cause: Cause,
}

/// Tags a cause with its [code](Cause::code). A pause has no variant, because programs match on [`Cause`] exhaustively.
fn with_code<S: serde::Serializer>(cause: &Cause, serializer: S) -> Result<S::Ok, S::Error> {
    let mut fields = serde_json::to_value(cause).map_err(serde::ser::Error::custom)?;
    fields["cause"] = cause.code().into();
    fields.serialize(serializer)
}

/// The reason why a step is open.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "cause", rename_all = "snake_case")]
pub enum Cause {
    /// The handler ran, and its event waits in the outbox.
    NotPublished {
        /// `<domain>.<event>.v<major>`.
        event_type: String,
        /// For how long.
        waiting_seconds: f64,
        /// The last failure of the relay.
        error: Option<String>,
        /// Whether the relay has exhausted its retries.
        given_up: bool,
    },
    /// The event has not been delivered to the subscriber yet.
    NotReached {
        /// The subscriber.
        subscriber: String,
        /// The service's backlog, if it reports one.
        pending: Option<u64>,
    },
    /// No process of the service answers.
    SubscriberDown,
    /// The subscriber failed and tries again.
    Retrying {
        /// The subscriber.
        subscriber: String,
        /// Executions that failed.
        attempt: u32,
        /// The most attempts that it makes, if it reports that.
        attempts_max: Option<u32>,
        /// The time of the next attempt, if it reports that.
        next_at: Option<Timestamp>,
        /// The last failure.
        error: String,
    },
    /// The delivery is parked behind a dead letter of the same key.
    ParkedBehind {
        /// The subscriber.
        subscriber: String,
        /// The earlier event.
        behind: Uuid,
    },
    /// The delivery was dead-lettered, or is parked with the reason `paused` because its subscriber is.
    DeadLetter {
        /// The subscriber.
        subscriber: String,
        /// The event that it did not handle.
        event_id: Uuid,
        /// `parked`, `dead` or `discarded`.
        state: String,
        /// The reason, as a code.
        reason: String,
        /// The last error.
        error: String,
    },
    /// The subscriber handled it and published nothing: by a rule that names a reason, or by mistake.
    NothingEmitted {
        /// The subscriber.
        subscriber: String,
        /// The rule, if there was one.
        reason: Option<String>,
    },
    /// No subscriber of the service publishes the expected event in reaction to the events so far.
    NoSubscriber {
        /// Requests and timers of the service that may publish it.
        actions: Vec<String>,
    },
    /// The evidence does not decide it.
    Unknown {
        /// The evidence that is missing.
        missing: String,
    },
}

/// Why the open steps of a flow are open. A step that waits for another open step of the flow is left out.
pub fn of(timeline: &Timeline, services: &[ServiceEntry], evidence: impl Fn(&str) -> Evidence) -> Vec<Why> {
    explain(timeline, services, evidence)
}

/// The same as [`of`], and the evidence may be borrowed.
pub fn explain<E: Borrow<Evidence>>(
    timeline: &Timeline,
    services: &[ServiceEntry],
    evidence: impl Fn(&str) -> E,
) -> Vec<Why> {
    let mut found: Vec<(bool, Why)> = Vec::new();
    for step in &timeline.expected {
        let entry = services.iter().find(|entry| entry.service == step.owner);
        let candidates = candidates(step, timeline, entry);
        let cause = decide(step, timeline, entry, &candidates, evidence(&step.owner).borrow());
        let why = Why { service: step.owner.clone(), expect: step.expect.clone(), cause };
        if !found.iter().any(|(_, known)| known.service == why.service && known.cause == why.cause) {
            found.push((!candidates.is_empty(), why));
        }
    }
    // The step that spans the whole flow is open as long as any other is, so report it only when no other step has a candidate.
    let any_has_candidates = found.iter().any(|(has_candidates, _)| *has_candidates);
    found.into_iter().filter(|(has_candidates, _)| *has_candidates || !any_has_candidates).map(|(_, why)| why).collect()
}

/// The subscribers that may take the step, each with an event of the flow that it consumes.
pub(crate) fn candidates<'a>(
    step: &Expected,
    timeline: &'a Timeline,
    entry: Option<&'a ServiceEntry>,
) -> Vec<(&'a str, &'a TimelineEvent)> {
    let reactions = || entry.into_iter().flat_map(|entry| &entry.reactions);
    let settles = |reaction: &Reaction| reaction.emits.iter().any(|published| step.expect.contains(published));
    // A subscriber need not declare what it publishes. In that case it is matched by the event that opens the step.
    let is_declared = reactions().any(settles);
    let is_likely = |reaction: &Reaction| reaction.emits.is_empty() && step.because_of.contains(&reaction.on);
    let able = reactions().filter(|reaction| if is_declared { settles(reaction) } else { is_likely(reaction) });
    // In a recurring flow, the deliveries before the step's last answer belong to earlier rounds.
    let is_answer = |event: &TimelineEvent| step.expect.iter().any(|name| name == event.qualified_name());
    let round = &timeline.facts[timeline.facts.iter().rposition(is_answer).unwrap_or_default()..];
    able.flat_map(|reaction| {
        let consumed = round.iter().filter(|event| event.qualified_name() == reaction.on);
        consumed.map(|event| (reaction.subscriber.as_str(), event))
    })
    .collect()
}

fn decide(
    step: &Expected,
    timeline: &Timeline,
    entry: Option<&ServiceEntry>,
    candidates: &[(&str, &TimelineEvent)],
    evidence: &Evidence,
) -> Cause {
    if !evidence.alive && evidence.unasked.is_none() {
        return Cause::SubscriberDown;
    }
    if candidates.is_empty() {
        let actions = entry.into_iter().flat_map(|entry| &entry.actions);
        let able = actions.filter(|action| action.emits.iter().any(|published| step.expect.contains(published)));
        return Cause::NoSubscriber { actions: able.map(|action| action.name.clone()).collect() };
    }
    if let Some(cause) = unpublished(step, timeline, evidence) {
        return cause;
    }
    let mut causes: Vec<Cause> =
        candidates.iter().map(|(subscriber, event)| delivery(subscriber, event, evidence)).collect();
    causes.sort_by_key(Cause::rank);
    match causes.into_iter().next() {
        Some(cause) if evidence.explained || cause.is_certain() => cause,
        _ => Cause::Unknown { missing: why_no_evidence(evidence) },
    }
}

/// Why there is no evidence.
fn why_no_evidence(evidence: &Evidence) -> String {
    match &evidence.unasked {
        Some(why) => format!("the service could not be asked about its deliveries: {why}"),
        None => "the service does not report on its deliveries".to_owned(),
    }
}

/// An event that settles the step and is not in the stream yet.
fn unpublished(step: &Expected, timeline: &Timeline, evidence: &Evidence) -> Option<Cause> {
    let keys: Vec<&String> = timeline.facts.iter().map(|event| &event.key).collect();
    let settles = |event_type: &str| {
        let event = event_type.rsplit_once(".v").map_or(event_type, |(event, _major)| event);
        step.expect.iter().any(|expected| expected == event)
    };
    let waiting = evidence.unpublished.iter().find(|row| keys.contains(&&row.key) && settles(&row.event_type))?;
    Some(Cause::NotPublished {
        event_type: waiting.event_type.clone(),
        waiting_seconds: waiting.waiting_seconds,
        error: waiting.error.clone(),
        given_up: waiting.dead,
    })
}

/// The state of one delivery. The service's reply is exact; the heartbeat adds when and how often.
fn delivery(subscriber: &str, event: &TimelineEvent, evidence: &Evidence) -> Cause {
    let subscriber_name = || subscriber.to_owned();
    let handler = evidence.handlers.iter().find(|handler| handler.subscriber == subscriber);
    let waits = handler.and_then(|handler| handler.retrying.iter().find(|retry| retry.event_id == event.occurrence_id));
    let known = evidence
        .deliveries
        .iter()
        .find(|known| known.event_id == event.occurrence_id && known.subscriber == subscriber);
    if let Some(known) = known {
        return from_service(known, waits);
    }
    if let Some(retry) = waits {
        return Cause::Retrying {
            subscriber: subscriber_name(),
            attempt: retry.attempt,
            attempts_max: Some(retry.attempts_max),
            next_at: Some(retry.next_at),
            error: retry.error.clone(),
        };
    }
    match handler.and_then(|handler| handler.watermark) {
        Some(watermark) if watermark >= event.last_place() => {
            Cause::Unknown { missing: format!("{subscriber} has settled it, but the outcome is not on record") }
        }
        // This is exact if the service was asked: a delivery that it has no record of has not begun.
        _ => Cause::NotReached { subscriber: subscriber_name(), pending: evidence.pending },
    }
}

fn from_service(known: &Delivered, waits: Option<&Retry>) -> Cause {
    let subscriber = known.subscriber.clone();
    let attempt = known.attempts.unwrap_or_default().unsigned_abs();
    let error = known.error.clone().unwrap_or_default();
    match (known.state.as_str(), known.behind) {
        // A postponed delivery has not failed, and needs nobody.
        ("parked", _) if attempt == 0 && known.reason.as_deref() == Some("retrying") => {
            Cause::Retrying { subscriber, attempt, attempts_max: None, next_at: None, error }
        }
        ("parked", Some(behind)) => Cause::ParkedBehind { subscriber, behind },
        ("parked" | "dead" | "discarded", _) => Cause::DeadLetter {
            subscriber,
            event_id: known.event_id,
            state: known.state.clone(),
            reason: known.reason.clone().unwrap_or_default(),
            error,
        },
        ("retrying", _) => Cause::Retrying {
            subscriber,
            attempt: waits.map_or(attempt, |retry| retry.attempt.max(attempt)),
            attempts_max: waits.map(|retry| retry.attempts_max),
            next_at: waits.map(|retry| retry.next_at),
            error: if error.is_empty() { "the attempt was interrupted".to_owned() } else { error },
        },
        ("handled" | "no_effect", _) => Cause::NothingEmitted { subscriber, reason: known.reason.clone() },
        (other, _) => Cause::Unknown { missing: format!("the state {other} is not known here") },
    }
}

impl Cause {
    /// The code of each variant. [`Cause::codes`] also has that of a pause.
    pub const CODES: [&str; 9] = [
        "not_published",
        "not_reached",
        "subscriber_down",
        "retrying",
        "parked_behind",
        "dead_letter",
        "nothing_emitted",
        "no_subscriber",
        "unknown",
    ];

    /// Every value of [`Cause::code`].
    pub fn codes() -> Vec<&'static str> {
        [&Self::CODES[..], &[PAUSED]].concat()
    }

    /// Its name in JSON, filters and metrics.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotPublished { .. } => "not_published",
            Self::NotReached { .. } => "not_reached",
            Self::SubscriberDown => "subscriber_down",
            Self::Retrying { .. } => "retrying",
            Self::ParkedBehind { .. } => "parked_behind",
            Self::DeadLetter { reason, .. } if reason == PAUSED => PAUSED,
            Self::DeadLetter { .. } => "dead_letter",
            Self::NothingEmitted { .. } => "nothing_emitted",
            Self::NoSubscriber { .. } => "no_subscriber",
            Self::Unknown { .. } => "unknown",
        }
    }

    /// The subscriber that it is about.
    pub fn subscriber(&self) -> Option<&str> {
        match self {
            Self::NotReached { subscriber, .. }
            | Self::Retrying { subscriber, .. }
            | Self::ParkedBehind { subscriber, .. }
            | Self::DeadLetter { subscriber, .. }
            | Self::NothingEmitted { subscriber, .. } => Some(subscriber),
            _ => None,
        }
    }

    /// The last error of the handler or the relay.
    pub fn error(&self) -> Option<&str> {
        match self {
            Self::Retrying { error, .. } | Self::DeadLetter { error, .. } => Some(error),
            Self::NotPublished { error, .. } => error.as_deref(),
            _ => None,
        }
    }

    /// Orders causes, with the greatest obstacle lowest.
    pub fn rank(&self) -> u8 {
        match self {
            Self::DeadLetter { .. } => 0,
            Self::ParkedBehind { .. } => 1,
            Self::Retrying { .. } => 2,
            Self::NotPublished { .. } => 3,
            Self::SubscriberDown => 4,
            Self::NotReached { .. } => 5,
            // A handler that published nothing on purpose explains less than one that gave no reason.
            Self::NothingEmitted { reason: None, .. } => 6,
            Self::NothingEmitted { reason: Some(reason), .. } if reason == FAILED_AFTER_CLAIM => 6,
            Self::NothingEmitted { reason: Some(_), .. } => 7,
            Self::NoSubscriber { .. } => 8,
            Self::Unknown { .. } => 9,
        }
    }

    /// Whether it holds even when the evidence is incomplete. The other causes are inferred from what is absent.
    fn is_certain(&self) -> bool {
        matches!(self, Self::DeadLetter { .. } | Self::ParkedBehind { .. } | Self::Retrying { .. })
    }

    /// Whether the flow stays blocked until an operator acts.
    pub fn needs_a_person(&self) -> bool {
        matches!(self, Self::DeadLetter { .. } | Self::ParkedBehind { .. } | Self::NotPublished { given_up: true, .. })
    }
}
