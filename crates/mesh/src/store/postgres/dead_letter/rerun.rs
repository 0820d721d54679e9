//! Loads a dead letter for the engine to rerun, and records an end other than the handler's commit.

use super::claim::Letter;
use super::record::{Begun, LoadedLetter};
use super::redrive::Redriver;
use crate::delivery::dead_letter::refusal::{AUTO_RETRIED, Failed, Refusal};
use crate::delivery::{ParkReason, Verdict};
use crate::handler::failure::Postponed;
use crate::store::postgres::SqlInbox;
use crate::store::redrive::rerun::{Rerun, Reruns, interruption};
use crate::store::redrive::{End, LetterOutcome};

impl Redriver {
    /// Runs a dead letter, if it can be run now.
    pub(super) async fn run_letter(&self, letter: Letter, counted: bool) -> sqlx::Result<End> {
        match letter.begin(&self.pool, &self.names(), counted).await? {
            Begun::Loaded(loaded) => self.run_loaded(letter, &loaded).await,
            Begun::Gone => Ok(LetterOutcome::Settled.into()),
            Begun::Waits(event) => Ok(LetterOutcome::behind(event).into()),
            Begun::NoSubscriber(name) => Ok(self.engine.no_subscriber(&name).into()),
            Begun::Elsewhere => Ok(End::Busy),
        }
    }

    pub(super) async fn run_loaded(&self, letter: Letter, loaded: &LoadedLetter) -> sqlx::Result<End> {
        let Some(subscriber) = self.engine.registry.named(&loaded.subscriber) else {
            return Ok(self.engine.no_subscriber(&loaded.subscriber).into());
        };
        let incoming = loaded.incoming();
        let run = Rerun {
            id: letter.id,
            letter,
            subscriber,
            event_id: loaded.event_id,
            read_as: incoming.as_ref().map_or(loaded.event_id, |incoming| incoming.id()),
            key: &loaded.key,
            reason: &loaded.reason,
            attempt: loaded.attempts.unsigned_abs(),
            job: letter.item.map(|item| item.operation_id),
        };
        // The redrive of an overtaken dead letter covers the deliveries that are parked behind it.
        let is_accepted = letter.item.is_some() && AUTO_RETRIED.contains(&loaded.reason.as_str());
        if let Some(later) = loaded.overtaken_by.filter(|_| !is_accepted) {
            match self.engine.delivery.order_setting.includes(subscriber.name()) {
                Some(true) => return self.engine.refuse(&run, Refusal::Overtaken(later)).await,
                // It has opted out of the order.
                Some(false) => {}
                None => return Ok(End::Unended),
            }
        }
        match incoming {
            Ok(incoming) => self.engine.rerun(&run, &incoming).await,
            Err(error) => {
                let refusal = Refusal::Parked(ParkReason::Undecodable("malformed_headers"), error.to_string());
                self.engine.refuse(&run, refusal).await
            }
        }
    }

    /// Records that the process running the dead letter died mid-run. Nothing is lost, since its transaction was rolled back.
    pub(super) async fn record_interruption(&self, letter: Letter) -> sqlx::Result<End> {
        let failed = interruption();
        if letter.fail(&self.pool, 0, &failed, self.engine.context().build).await? {
            return Ok(LetterOutcome::Failed { detail: failed.detail, signature: failed.signature }.into());
        }
        Ok(match letter.begin(&self.pool, &self.names(), true).await? {
            Begun::Gone => LetterOutcome::Settled.into(),
            _ => End::Unended,
        })
    }
}

impl Reruns for SqlInbox {
    type Error = sqlx::Error;

    /// An effect commits with its record.
    fn has_unrecorded_effect(&self, _: &Rerun<'_, Self>) -> bool {
        false
    }

    /// A timed-out handler still locks the dead letter. Until it has ended, the failure cannot be recorded, and the dead letter
    /// would be rerun repeatedly without being counted.
    async fn may_still_settle(
        &self,
        _: &Rerun<'_, Self>,
        handler_ends: impl Future<Output = bool> + Send,
    ) -> sqlx::Result<bool> {
        Ok(!handler_ends.await)
    }

    /// Unless the delivery was a duplicate, the handler's transaction has removed it.
    async fn remove(&self, run: &Rerun<'_, Self>, verdict: &Verdict) -> sqlx::Result<()> {
        if *verdict == Verdict::Duplicate { run.letter.remove_settled(&self.pool, run.read_as).await } else { Ok(()) }
    }

    /// The attempt stays counted, and the process remembers not to count the next execution.
    async fn record_outage(&self, _: &Rerun<'_, Self>) -> sqlx::Result<()> {
        Ok(())
    }

    async fn postpone(&self, run: &Rerun<'_, Self>, postponed: &Postponed, attempts: u32) -> sqlx::Result<()> {
        run.letter.postpone(&self.pool, postponed, attempts).await
    }

    async fn fail(&self, run: &Rerun<'_, Self>, failed: &Failed) -> sqlx::Result<bool> {
        run.letter.fail(&self.pool, run.attempt.cast_signed(), failed, self.context.build).await
    }
}
