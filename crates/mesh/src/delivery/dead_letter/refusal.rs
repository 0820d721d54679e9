//! Decides the new state and reason of a dead letter whose redrive failed. No I/O.

use std::time::Duration;

use uuid::Uuid;

use super::DIVERGED;
use super::signature::signature;
use crate::delivery::{DeadReason, ParkReason};
use crate::handler::failure::{Failure, is_diverged, stack_of, text_of};
use crate::handler::subscriber::Policy;

/// The number of consecutive failures with the same signature after which an operation stops automatically.
pub(crate) const FAILURES_IN_ROW_MAX: i32 = 5;

/// A failure as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failed {
    /// `parked` or `dead`; a discarded dead letter stays discarded.
    pub(crate) state: &'static str,
    pub(crate) reason: &'static str,
    pub(crate) detail: String,
    pub(crate) stack: Option<String>,
    /// The delay before the automatic retry.
    pub(crate) retry_after: Option<Duration>,
    pub(crate) signature: String,
}

/// Why an execution did not settle its dead letter.
#[derive(Debug)]
pub(crate) enum Refusal {
    Parked(ParkReason, String),
    Failed(Failure),
    /// This later event of its key has been handled. The next redrive runs it nevertheless.
    Overtaken(Uuid),
}

impl Refusal {
    /// The dead letter's new fields. One that is retried automatically gets as many attempts as any delivery; any other waits
    /// for an operator again.
    pub(crate) fn to_failed(&self, subscriber: &str, reason_before: &str, attempts: u32, policy: Policy) -> Failed {
        let (state, reason, detail, retry_after) = match self {
            Self::Parked(reason, detail) => ("parked", reason.code(), detail.clone(), None),
            Self::Overtaken(later) => {
                let detail = format!(
                    "the later event {later} of its key was handled first, because this subscriber had been absent; \
                     redrive it if its effect is still wanted, or else discard it"
                );
                ("dead", DeadReason::Overtaken.code(), detail, None)
            }
            // It stays listed as diverged for as long as its key is held.
            Self::Failed(failure) if reason_before == DIVERGED || is_diverged(failure.error()) => {
                ("dead", DIVERGED, failure.to_string(), None)
            }
            // Under any other reason it would block the other subscribers again.
            Self::Failed(failure) if reason_before == DeadReason::Overtaken.code() => {
                ("dead", DeadReason::Overtaken.code(), failure.to_string(), None)
            }
            Self::Failed(Failure::Reject(error)) => ("dead", DeadReason::Rejected.code(), text_of(error), None),
            Self::Failed(failure) => match auto_retried(reason_before) {
                Some(reason) if attempts < policy.attempts_max => {
                    ("parked", reason, failure.to_string(), Some(policy.backoff.delay(attempts)))
                }
                _ => ("dead", DeadReason::AttemptsExhausted.code(), failure.to_string(), None),
            },
        };
        let signature = signature(subscriber, &detail);
        let stack = match self {
            Self::Failed(failure) => stack_of(failure.error()).map(str::to_owned),
            Self::Parked(..) | Self::Overtaken(_) => None,
        };
        Failed { state, reason, detail, stack, retry_after, signature }
    }
}

/// The reasons of dead letters that are retried automatically: they wait only for a predecessor in their key, or for a back-off.
pub(crate) const AUTO_RETRIED: [&str; 2] = ["behind", "retrying"];

fn auto_retried(reason: &str) -> Option<&'static str> {
    AUTO_RETRIED.into_iter().find(|auto_retried| *auto_retried == reason)
}

/// The detail of a dead letter whose attempts are exhausted.
pub(crate) const SPENT: &str = "every execution failed or ended the process";

/// Whether an automatically retried dead letter has exhausted its attempts.
pub(crate) fn is_spent(reason: &str, attempts: u32, policy: Policy) -> bool {
    auto_retried(reason).is_some() && attempts > policy.attempts_max
}

/// The attempts that a dead letter has used after execution number `attempt` was postponed. One is always left, so that a
/// redrive of an exhausted delivery still runs when its time comes.
pub(crate) fn used_before(attempt: u32, policy: Policy) -> u32 {
    attempt.min(policy.attempts_max).saturating_sub(1)
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    fn kept(refusal: &Refusal, before: &str, attempts: u32) -> (&'static str, &'static str, Option<Duration>) {
        let failed = refusal.to_failed("charge", before, attempts, Policy::default());
        (failed.state, failed.reason, failed.retry_after)
    }

    #[test]
    fn automatic_retries_get_the_attempts_of_any_delivery() {
        let failed = Refusal::Failed(Failure::Retry(anyhow!("no")));
        let rejected = Refusal::Failed(Failure::Reject(anyhow!("no")));
        for reason in AUTO_RETRIED {
            assert_eq!(kept(&failed, reason, 1), ("parked", reason, Some(Duration::from_millis(250))));
            assert_eq!(kept(&failed, reason, 3), ("parked", reason, Some(Duration::from_secs(1))));
            assert_eq!(kept(&failed, reason, 10), ("dead", "attempts_exhausted", None));
            assert_eq!(kept(&rejected, reason, 1), ("dead", "rejected", None));
        }
    }

    #[test]
    fn a_failed_manual_redrive_records_the_new_reason_and_is_not_retried() {
        let failed = Refusal::Failed(Failure::Conflict(anyhow!("no")));
        assert_eq!(kept(&failed, "rejected", 2), ("dead", "attempts_exhausted", None));
        let unread = Refusal::Parked(ParkReason::Undecodable("bad_body"), "no".to_owned());
        assert_eq!(kept(&unread, "newer_version", 1), ("parked", "bad_body", None));
    }
}
