//! Says what is known of the deliveries of an open flow.

mod diagnoser;
mod findings;
mod lane;

use protocol::explain::Delivered;
use protocol::subscriber::PAUSED;

use super::evidence::Evidence;
use super::heartbeat::Retry;
use super::timeline::TimelineEvent;

pub use crate::causes::Cause;
pub use diagnoser::Diagnoser;
pub(crate) use diagnoser::Examined;
pub use findings::Diagnosis;

/// The state of one delivery. The service's reply is exact; the heartbeat adds when and how often.
fn delivery(subscriber: &str, event: &TimelineEvent, known: Option<&Delivered>, evidence: &Evidence) -> Cause {
    let subscriber_name = || subscriber.to_owned();
    let handler = evidence.handlers.iter().find(|handler| handler.subscriber == subscriber);
    let waits = handler.and_then(|handler| handler.retrying.iter().find(|retry| retry.event_id == event.occurrence_id));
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
        // A parked retry needs nobody. Without an attempt it is only postponed, and has not failed.
        ("parked", _) if known.reason.as_deref() == Some("retrying") => {
            Cause::Retrying { subscriber, attempt, attempts_max: None, next_at: None, error }
        }
        ("parked", Some(behind)) => Cause::ParkedBehind { subscriber, behind },
        ("parked", None) if known.reason.as_deref() == Some(PAUSED) => {
            Cause::Paused { subscriber, event_id: known.event_id, pause: error }
        }
        ("parked" | "dead" | "discarded", _) => Cause::DeadLetter {
            subscriber,
            event_id: known.event_id,
            state: known.state.clone(),
            reason: known.reason.clone().unwrap_or_default(),
            error,
        },
        // An outside call is counted before it is made, so a first attempt without an error is still running.
        ("retrying", _) if attempt <= 1 && error.is_empty() && waits.is_none() => {
            Cause::NotReached { subscriber, pending: None }
        }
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
