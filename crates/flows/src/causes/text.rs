//! Formats causes as text.

use std::fmt;

use cli_base::text::{Escaped, seconds};
use protocol::explain::FAILED_AFTER_CLAIM;

use super::Cause;

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotPublished { event_type, waiting_seconds, error, given_up } => {
                let how = if *given_up { "out of retries in the outbox" } else { "not published yet" };
                write!(f, "{event_type} is {how}, for {}", seconds(*waiting_seconds))?;
                error.iter().try_for_each(|error| write!(f, ": {}", Escaped(error)))
            }
            Self::NotReached { subscriber, pending: Some(pending) } => {
                write!(f, "in flight: {subscriber} has not handled it yet; the service's backlog is {pending} events")
            }
            Self::NotReached { subscriber, pending: None } => {
                write!(f, "in flight: {subscriber} has not handled it yet")
            }
            Self::SubscriberDown => f.write_str("subscriber down: no process of the service answers"),
            Self::Retrying { subscriber, attempt: 0, attempts_max: None, error, .. } => {
                write!(f, "postponed: {subscriber} handles it later: {}", Escaped(error))
            }
            Self::Paused { subscriber, pause, .. } => write!(f, "paused: {subscriber} is {}", Escaped(pause)),
            Self::Retrying { subscriber, attempt, attempts_max, next_at, error } => {
                write!(f, "retrying: {subscriber} failed {attempt} times")?;
                attempts_max.iter().try_for_each(|most| write!(f, " of {most}"))?;
                next_at.iter().try_for_each(|at| write!(f, ", next at {at}"))?;
                write!(f, ": {}", Escaped(error))
            }
            Self::ParkedBehind { subscriber, behind } => {
                write!(f, "parked: {subscriber} holds it behind the earlier event {behind}")
            }
            Self::DeadLetter { subscriber, event_id, state, reason, error } => {
                let discarded = if state == "discarded" { "discarded " } else { "" };
                write!(f, "{discarded}dead letter: {subscriber} failed on {event_id} ({reason}): {}", Escaped(error))
            }
            Self::NothingEmitted { subscriber, reason: Some(reason) } if reason == FAILED_AFTER_CLAIM => {
                write!(f, "handled, nothing published: {subscriber} failed after its claim was committed")
            }
            Self::NothingEmitted { subscriber, reason: Some(reason) } => {
                write!(f, "handled, nothing published: {subscriber} decided so ({})", Escaped(reason))
            }
            Self::NothingEmitted { subscriber, reason: None } => {
                write!(f, "handled, nothing published: {subscriber} gave no reason")
            }
            Self::NoSubscriber { actions } if actions.is_empty() => f.write_str("no subscriber is about to publish it"),
            Self::NoSubscriber { actions } => {
                write!(f, "only a request or a timer can publish it now: {}", actions.join(", "))
            }
            Self::Unknown { missing } => write!(f, "unknown: {}", Escaped(missing)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_a_handler_stays_in_its_line() {
        let subscriber = "charge".to_owned();
        let error = "no\n  paid\u{202e}".to_owned();
        let cause = Cause::Retrying { subscriber, attempt: 2, attempts_max: None, next_at: None, error };
        assert_eq!(cause.to_string(), r"retrying: charge failed 2 times: no\n  paid\u{202e}");
    }
}
