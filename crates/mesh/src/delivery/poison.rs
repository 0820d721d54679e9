//! Deliveries that were cut off again and again: each ended the process, or was in hand when another one did.
//!
//! What ends the process takes everything in hand with it, and all of that comes again together. So suspects take turns, and an
//! execution is counted only when its turn has come: the cause uses up its own attempts, and those of no other.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::outcome::Outcome;
use super::{Attempts, DeadReason, Delivery, ErasedSubscriber, Inbox, Incoming, Next, Outage, Verdict};

/// Has them run one at a time in this process, whether they came from the broker or were kept as letters. Clones share the turn.
#[derive(Debug, Clone, Default)]
pub(crate) struct Suspects(Arc<Mutex<()>>);

/// Leave to execute, until it is dropped: beside anything else, or, with the guard, beside no other suspect.
#[derive(Debug, Default)]
pub(crate) struct Turn(Option<OwnedMutexGuard<()>>);

/// Whether an execution that has been counted may begin.
pub(super) enum Admission {
    Admitted(Turn),
    /// The attempts are used up.
    Spent,
}

impl Suspects {
    /// The turn of a delivery with this past; none for a suspect while another one has it. It is not waited for: suspects in a
    /// queue would take the workers of all other keys.
    pub(crate) fn turn(&self, past: Attempts, attempts_max: u32) -> Option<Turn> {
        if !is_suspect(past, attempts_max) {
            return Some(Turn::default());
        }
        Arc::clone(&self.0).try_lock_owned().ok().map(|guard| Turn(Some(guard)))
    }
}

/// Any kill cuts off what is in hand once. That is no reason to slow it down, unless it has no attempt to spare.
fn is_suspect(past: Attempts, attempts_max: u32) -> bool {
    match past.begun.saturating_sub(past.ended) {
        0 => false,
        1 => past.begun.saturating_add(1) == attempts_max,
        _ => true,
    }
}

impl<I: Inbox> Delivery<I> {
    /// The executions before the `next` one.
    pub(super) async fn past(
        &self,
        subscriber: &'static str,
        incoming: &Incoming,
        next: Next,
    ) -> Result<Attempts, Outage> {
        Ok(match next {
            Next::First => Attempts::default(),
            Next::Failed(attempt) => Attempts { begun: attempt, ended: attempt },
            Next::Count => {
                let recorded = self.inbox.attempts(incoming.id(), subscriber).await?;
                // A first execution is not written down.
                Attempts { begun: recorded.begun.max(1), ..recorded }
            }
            Next::Counted(attempt) => self.inbox.attempts(incoming.id(), subscriber).await?.before(attempt),
        })
    }

    /// Decides about an execution that is the last of its policy, or would be one more.
    ///
    /// A short policy can be used up before anything is suspected. So what was never anything but cut off gets a last execution
    /// in a turn of its own, which is written down before it begins.
    pub(super) async fn admit(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Incoming,
        attempt: u32,
        past: Attempts,
        mut turn: Turn,
    ) -> Result<Admission, Outage> {
        let attempts_max = subscriber.policy().attempts_max;
        if attempt < attempts_max {
            return Ok(Admission::Admitted(turn));
        }
        // Who is allowed one execution gets one, whatever became of it.
        if attempts_max > 1 && past.were_all_cut_off() {
            // Without a turn only when another process has counted the same fact meanwhile.
            if turn.0.is_none() {
                turn.0 = Some(Arc::clone(&self.suspects.0).lock_owned().await);
            }
            let why = "every execution was cut off; this one runs alone, and is the last";
            self.inbox.note_last(incoming.id(), subscriber.name(), attempt, why).await?;
            return Ok(Admission::Admitted(turn));
        }
        Ok(if attempt == attempts_max { Admission::Admitted(turn) } else { Admission::Spent })
    }

    /// Gives up a delivery that has no attempt left.
    pub(super) async fn spent(&self, subscriber: &'static str, incoming: &Incoming, attempts: u32) -> Verdict {
        let detail = "every execution failed or ended the process".to_owned();
        self.keep(subscriber, incoming, attempts, &Outcome::Dead(DeadReason::AttemptsExhausted, detail)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspect_was_cut_off_twice_in_a_row_or_just_before_its_last_attempt() {
        for (begun, ended, expected) in [
            (0, 0, false),
            (1, 0, false),
            (2, 0, true),
            (5, 5, false),
            (6, 5, false),
            (7, 5, true),
            (8, 7, false),
            (9, 8, true),
            (9, 9, false),
            (3, 4, false),
        ] {
            assert_eq!(is_suspect(Attempts { begun, ended }, 10), expected, "{begun} begun, {ended} ended");
        }
    }

    #[test]
    fn an_outage_neither_makes_a_suspect_nor_clears_one() {
        assert!(!is_suspect(Attempts { begun: 2, ended: 0 }.before(2), 10));
        assert!(is_suspect(Attempts { begun: 3, ended: 0 }.before(3), 10));
        assert!(is_suspect(Attempts { begun: 10, ended: 10 }.before(10), 10), "noted as the last");
    }
}
