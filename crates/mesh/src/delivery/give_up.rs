//! Decides when an outside call gives up. No I/O.

use std::time::Duration;

use crate::base::redaction::without_secrets;
use crate::handler::failure::{Failure, Thrown, stack_of};
use crate::handler::options::Options;
use crate::handler::subscriber::Policy;

/// Percent-encoded, an error of this length fits into an event's headers beside a full context.
const ERROR_BYTES_MAX: usize = 200;

/// The reason of a call that gave up after errors of which no more may be said.
pub(crate) const NO_SUCCESS: &str = "no attempt has succeeded";

/// The limits of a call that has a function for giving up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// The policy as its author wrote it.
    pub(crate) policy: Policy,
    /// The time from the first attempt.
    pub(crate) time: Option<Duration>,
}

/// The consequence of a failed attempt.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AfterFailure {
    /// The failure is handled like any other.
    Retry,
    /// The next attempt would come too late, so the delivery waits this long for the time limit.
    AwaitLimit(Duration),
    GiveUp,
}

impl Limits {
    pub(crate) fn of(options: Options) -> Option<Self> {
        options.gives_up.then_some(Self { policy: options.policy, time: options.give_up_after })
    }

    /// The attempts of the whole delivery. Those beyond the call's own are for its function, which could otherwise not be retried.
    pub(super) fn delivery_attempts(self) -> u32 {
        self.policy.attempts_max.saturating_add(Policy::DEFAULT.attempts_max)
    }

    /// Whether `attempt` must not call, this long after the first.
    pub(crate) fn forbid(self, attempt: u32, elapsed: Duration) -> bool {
        attempt > self.policy.attempts_max || self.time.is_some_and(|time| elapsed >= time)
    }

    pub(crate) fn after_failure(self, attempt: u32, elapsed: Duration, failure: &Failure) -> AfterFailure {
        let (next_attempt, delay) = match (failure, failure.requested_delay()) {
            (Failure::Outage(_), _) => return AfterFailure::Retry,
            (Failure::Reject(_), _) => return AfterFailure::GiveUp,
            (_, Some(delay)) => (attempt, delay),
            (_, None) => (attempt.saturating_add(1), self.policy.backoff.delay(attempt)),
        };
        if self.forbid(next_attempt, elapsed) {
            return AfterFailure::GiveUp;
        }
        match self.time.map(|time| time.saturating_sub(elapsed)) {
            Some(left) if left < delay => AfterFailure::AwaitLimit(left),
            _ => AfterFailure::Retry,
        }
    }
}

/// The reason that a call which gives up after `failure` publishes. Every service may read it, so it has only the words with which
/// the handler has rejected the event, or else the class of the error. The text of any other error may quote a whole request.
pub(crate) fn reason(failure: &Failure) -> String {
    if let Failure::Reject(error) = failure
        && (error.is::<&str>() || error.is::<String>() || error.is::<Thrown>())
    {
        return without_secrets(&error.to_string());
    }
    // A library's stack begins with the class.
    let class = stack_of(failure.error()).and_then(|stack| stack.lines().next());
    match class.filter(|class| class.chars().all(|letter| letter.is_alphanumeric() || letter == '_')) {
        Some(class) => format!("{NO_SUCCESS}, and the last has failed with {class}"),
        None => NO_SUCCESS.to_owned(),
    }
}

/// The result to store for a call that gives up. Its error is made fit for a header.
pub(crate) fn result(error: &str) -> String {
    let line = error.replace(char::is_control, " ");
    let line = line[..line.floor_char_boundary(ERROR_BYTES_MAX)].trim();
    capture::give_up::result(if line.is_empty() { "the call ended without an error message" } else { line }).to_string()
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::AfterFailure::{AwaitLimit, GiveUp, Retry};
    use super::*;

    #[test]
    fn a_call_gives_up_at_its_first_limit_and_waits_no_longer() {
        let seconds = Duration::from_secs;
        let limits = Limits { policy: Policy::DEFAULT, time: Some(seconds(100)) };
        let failed = || Failure::Retry(anyhow!("down"));
        for (attempt, elapsed, failure, expected) in [
            (9, 0, failed(), Retry),
            (10, 0, failed(), GiveUp),
            (1, 100, failed(), GiveUp),
            // The ninth back-off is a minute.
            (9, 70, failed(), AwaitLimit(seconds(30))),
            (1, 0, Failure::Reject(anyhow!("never")), GiveUp),
            // Neither a requested delay nor an outage uses an attempt.
            (10, 0, Failure::retry_after(seconds(5), "busy"), Retry),
            (10, 0, Failure::Outage(anyhow!("away")), Retry),
            (1, 10, Failure::retry_after(seconds(500), "busy"), AwaitLimit(seconds(90))),
        ] {
            assert_eq!(limits.after_failure(attempt, seconds(elapsed), &failure), expected, "{attempt}: {failure}");
        }
    }

    #[test]
    fn a_reason_has_no_text_but_that_of_a_rejection() {
        let refused = || anyhow::Error::from(std::io::Error::other("no account 4711"));
        assert_eq!(reason(&Failure::Retry(anyhow!("no account 4711"))), NO_SUCCESS);
        assert_eq!(reason(&Failure::Reject(refused())), NO_SUCCESS);
        assert_eq!(reason(&Failure::Reject(refused().context("declined"))), "declined");
    }

    #[test]
    fn any_error_becomes_one_short_line() {
        let stored = |error: &str| capture::give_up::error_in(&result(error)).unwrap();
        assert_eq!(stored("a\0\"b\"\r\n"), "a \"b\"");
        assert_eq!(stored(&"€".repeat(100)), "€".repeat(66));
        assert!(!stored("\n").is_empty());
    }
}
