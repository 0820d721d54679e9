//! Isolates suspected poison messages: deliveries that were repeatedly interrupted because the process died.
//!
//! A crash interrupts every delivery in flight, and they are all redelivered together. So suspects run one at a time, and an
//! attempt is counted only once the suspect has the permit. The poison message then uses up its own attempts and no others.
//!
//! A delivery is a suspect after two interruptions in a row, or after one just before its last attempt. A first execution is not
//! recorded, so every redelivery counts as an interruption. Waiting suspects count towards `max_ack_pending`.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::setback::Setback;
use super::{Attempts, DeadReason, Delivery, ErasedSubscriber, Inbox, Incoming, Next, Outage, Verdict};

/// Runs suspects one at a time in this process, whether they come from the broker or from dead letters. Clones share the permit.
#[derive(Debug, Clone, Default)]
pub(crate) struct Suspects(Arc<Mutex<()>>);

/// A permit to execute, until it is dropped. With the guard it excludes other suspects; without, it excludes nothing.
#[derive(Debug, Default)]
pub(crate) struct Turn(Option<OwnedMutexGuard<()>>);

/// Whether an execution that has been counted may begin.
pub(super) enum Admission {
    Admitted(Turn),
    /// The attempts are used up.
    Spent,
}

impl Suspects {
    /// Returns a permit for a delivery with these attempts, or `None` for a suspect while another suspect runs. It does not
    /// wait, because queued suspects would occupy the workers of all other keys.
    pub(crate) fn turn(&self, past: Attempts, attempts_max: u32) -> Option<Turn> {
        if !is_suspect(past, attempts_max) {
            return Some(Turn::default());
        }
        Arc::clone(&self.0).try_lock_owned().ok().map(|guard| Turn(Some(guard)))
    }
}

/// Any kill interrupts the deliveries in flight once, so one interruption makes a suspect only if a single attempt remains.
fn is_suspect(past: Attempts, attempts_max: u32) -> bool {
    match past.begun.saturating_sub(past.ended) {
        0 => false,
        1 => past.begun.saturating_add(1) == attempts_max,
        _ => true,
    }
}

impl<I: Inbox> Delivery<I> {
    /// The attempts before the `next` one.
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
                // The first attempt is not recorded.
                Attempts { begun: recorded.begun.max(1), ..recorded }
            }
            Next::Counted(attempt) => self.inbox.attempts(incoming.id(), subscriber).await?.before(attempt),
        })
    }

    /// Admits or refuses an attempt that reaches or exceeds the policy's limit.
    ///
    /// A short policy can be exhausted before any delivery is suspected. So a delivery that was only ever interrupted gets a
    /// last attempt under the exclusive permit, which is recorded before it begins.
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
        // A policy of one attempt gets exactly one, however it ended.
        if attempts_max > 1 && past.were_all_interrupted() {
            // The guard is missing only if another process has counted an attempt of the same event meanwhile.
            if turn.0.is_none() {
                turn.0 = Some(Arc::clone(&self.suspects.0).lock_owned().await);
            }
            let why = "every execution was cut off; this one runs alone, and is the last";
            self.inbox.note_last(incoming.id(), subscriber.name(), attempt, why).await?;
            return Ok(Admission::Admitted(turn));
        }
        Ok(if attempt == attempts_max { Admission::Admitted(turn) } else { Admission::Spent })
    }

    /// Dead-letters a delivery whose attempts are exhausted.
    pub(super) async fn spent(&self, subscriber: &'static str, incoming: &Incoming, attempts: u32) -> Verdict {
        let detail = "every execution failed or ended the process".to_owned();
        self.dead_letter(subscriber, incoming, attempts, &Setback::Dead(DeadReason::AttemptsExhausted, detail)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_interruptions_or_one_before_the_last_attempt_make_a_suspect() {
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
