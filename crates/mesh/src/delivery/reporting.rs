//! Reports retries and dead letters to operators, as logs and ops events.

use std::time::Duration;

use envelope::Timestamp;
use protocol::heartbeat::Retrying;
use uuid::Uuid;

use super::dead_letter::{DeadLetter, State};
use super::{ErasedSubscriber, Incoming};
use crate::base::context::ServiceContext;
use crate::base::ops::OpsEvent;

/// Reports that a delivery is retried after the delay `after`, having used `attempt` of its `attempts_max` attempts.
pub(super) fn retrying(
    context: &ServiceContext,
    subscriber: &'static str,
    incoming: &Incoming,
    (attempt, attempts_max): (u32, u32),
    after: Duration,
    error: &str,
) {
    let next_at = Timestamp::from_offset(context.clock.now().as_offset() + after);
    let sequence = incoming.stream_sequence();
    let retrying =
        Retrying { event_id: incoming.id(), sequence, attempt, attempts_max, next_at, error: error.to_owned() };
    context.ops.retrying(subscriber, retrying);
}

/// Reports that a delivery waits for a build that knows its version. No attempt is made.
pub(super) fn newer_version<C>(
    context: &ServiceContext,
    subscriber: &dyn ErasedSubscriber<C>,
    incoming: &Incoming,
    after: Duration,
) {
    let attempts = (0, subscriber.policy().attempts_max);
    retrying(context, subscriber.name(), incoming, attempts, after, "a version that this build does not know");
}

/// Logs that a delivery needs a person from now on.
pub(crate) fn dead_lettered(subscriber: &str, event: Uuid, reason: &str, detail: &str) {
    tracing::error!(subscriber, %event, reason, detail, "the delivery was dead-lettered");
}

/// Reports a delivery that was stored as a dead letter, or parked to go on without a person.
pub(crate) fn kept(context: &ServiceContext, letter: &DeadLetter<'_>, incoming: &Incoming) {
    let DeadLetter { subscriber, reason, .. } = *letter;
    let detail = incoming.for_log(letter.detail);
    if letter.retry_after.is_some() {
        tracing::info!(subscriber, event = %incoming.id(), detail, "the delivery is parked until its retry");
    } else if letter.behind.is_some() {
        tracing::info!(subscriber, event = %incoming.id(), detail, "the delivery is parked behind another of its key");
    } else {
        dead_lettered(subscriber, incoming.id(), reason, &detail);
    }
    let subscriber = letter.subscriber.to_owned();
    let event_id = letter.event_id;
    let event_type = letter.event_type.to_owned();
    let key = letter.key.to_owned();
    let flow_id = letter.correlation_id;
    let sequence = incoming.stream_sequence();
    let event = if letter.behind.is_some() {
        OpsEvent::ParkedOutOfOrder { subscriber, event_id, event_type, key, flow_id, sequence, behind: letter.behind }
    } else {
        OpsEvent::DeadLettered {
            subscriber,
            event_id,
            event_type,
            key,
            flow_id,
            sequence,
            state: if letter.state == State::Dead { "dead" } else { "parked" },
            reason: letter.reason.to_owned(),
            detail,
            attempts: letter.attempts,
        }
    };
    context.ops.emit(context.clock.now(), event);
}
