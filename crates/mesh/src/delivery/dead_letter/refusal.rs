//! Why a letter that was run again stays, and what it says from then on. Pure.

use std::time::Duration;

use super::DIVERGED;
use super::signature::signature;
use crate::delivery::{DeadReason, ParkReason};
use crate::handler::failure::{Failure, is_diverged};
use crate::handler::subscriber::Policy;

/// Failures with the same signature in a row after which an operation stops by itself.
pub(crate) const FAILURES_IN_ROW_MAX: i32 = 5;

/// A failure as it is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failed {
    /// `parked` or `dead`; a discarded letter stays discarded.
    pub(crate) state: &'static str,
    pub(crate) reason: &'static str,
    pub(crate) detail: String,
    /// Tried again by itself after this time.
    pub(crate) retry_after: Option<Duration>,
    pub(crate) signature: String,
}

/// Why an execution did not settle its letter.
#[derive(Debug)]
pub(crate) enum Refusal {
    Parked(ParkReason, String),
    Failed(Failure),
}

impl Refusal {
    /// What the letter says from now on. One that goes on by itself gets the attempts of any delivery; one that was given up
    /// waits for a person again.
    pub(crate) fn as_kept(&self, subscriber: &str, reason_before: &str, attempts: u32, policy: Policy) -> Failed {
        let (state, reason, detail, retry_after) = match self {
            Self::Parked(reason, detail) => ("parked", reason.code(), detail.clone(), None),
            // It stays on the list for as long as it holds its key.
            Self::Failed(failure) if reason_before == DIVERGED || is_diverged(failure.error()) => {
                ("dead", DIVERGED, failure.to_string(), None)
            }
            Self::Failed(Failure::Reject(error)) => ("dead", DeadReason::Rejected.code(), format!("{error:#}"), None),
            Self::Failed(failure) => match going_on(reason_before) {
                Some(reason) if attempts < policy.attempts_max => {
                    ("parked", reason, failure.to_string(), Some(policy.backoff.delay(attempts)))
                }
                _ => ("dead", DeadReason::AttemptsExhausted.code(), failure.to_string(), None),
            },
        };
        let signature = signature(subscriber, &detail);
        Failed { state, reason, detail, retry_after, signature }
    }
}

/// The reasons of what goes on by itself: it was kept only because of an earlier letter of its key, or until its next try.
pub(crate) const GOING_ON: [&str; 2] = ["behind", "retrying"];

fn going_on(reason: &str) -> Option<&'static str> {
    GOING_ON.into_iter().find(|going_on| *going_on == reason)
}

/// What is wrong with a letter that has used up its attempts.
pub(crate) const SPENT: &str = "every execution failed or ended the process";

/// Whether a letter that goes on by itself has used up the attempts of a delivery.
pub(crate) fn is_spent(reason: &str, attempts: u32, policy: Policy) -> bool {
    going_on(reason).is_some() && attempts > policy.attempts_max
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    fn kept(refusal: &Refusal, before: &str, attempts: u32) -> (&'static str, &'static str, Option<Duration>) {
        let failed = refusal.as_kept("charge", before, attempts, Policy::default());
        (failed.state, failed.reason, failed.retry_after)
    }

    #[test]
    fn what_goes_on_by_itself_has_the_attempts_of_any_delivery() {
        let failed = Refusal::Failed(Failure::Retry(anyhow!("no")));
        let rejected = Refusal::Failed(Failure::Reject(anyhow!("no")));
        for reason in GOING_ON {
            assert_eq!(kept(&failed, reason, 1), ("parked", reason, Some(Duration::from_millis(250))));
            assert_eq!(kept(&failed, reason, 3), ("parked", reason, Some(Duration::from_secs(1))));
            assert_eq!(kept(&failed, reason, 10), ("dead", "attempts_exhausted", None));
            assert_eq!(kept(&rejected, reason, 1), ("dead", "rejected", None));
        }
    }

    #[test]
    fn what_was_given_up_waits_for_a_person_again_and_says_what_is_wrong_now() {
        let failed = Refusal::Failed(Failure::Conflict(anyhow!("no")));
        assert_eq!(kept(&failed, "rejected", 2), ("dead", "attempts_exhausted", None));
        let unread = Refusal::Parked(ParkReason::Undecodable("bad_body"), "no".to_owned());
        assert_eq!(kept(&unread, "newer_version", 1), ("parked", "bad_body", None));
    }
}
