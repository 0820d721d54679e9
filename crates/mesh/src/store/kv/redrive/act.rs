//! What is done to the members of an operation, one after the other, each with its outcome written down.

use std::time::Duration;

use control::operation::{Action, Progress, StartRequest};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::discard::discarded_meanwhile;
use super::operation::{Member, Operation, Outcome, State};
use super::redriver::{End, KvRedriver};
use crate::nats::bucket::{KvError, Placed};
use crate::store::kv::entry::Redrive;
use crate::store::operation::OperationError;

/// How often a process says that it still works on an operation; well within the time after which another takes over.
const RENEW: Duration = Duration::from_secs(3);

/// The wait before a letter that somebody else has in work is looked at again, or a bucket that did not answer.
const AGAIN: Duration = Duration::from_millis(500);

/// An operation that this process works on.
struct Work {
    held: Placed<Operation>,
    written: Instant,
}

impl KvRedriver {
    /// Records a discard and runs it at once.
    pub(super) async fn discard_now(&self, order: &StartRequest) -> Result<Progress, OperationError> {
        let (operation, is_new) = self.operations.begin(order, Action::Discard, &self.delivery().context).await?;
        if !is_new {
            return Ok(operation.value.progress());
        }
        let done = self.work_on(operation, &CancellationToken::new()).await?;
        Ok(done.progress())
    }

    /// Works on an operation to its end, to ours, or until another process has it; how it stands then.
    pub(super) async fn work_on(
        &self,
        held: Placed<Operation>,
        soft: &CancellationToken,
    ) -> Result<Operation, KvError> {
        let members = self.operations.members(&held.value).await?;
        let mut pace = pace(held.value.rate_per_second);
        let mut work = Work { held, written: Instant::now() };
        while self.is_ours(&work.held.value) {
            let Some(member) = members.get(work.held.value.done) else {
                let mut ended = work.held.value.clone();
                ended.end(State::Stopped, Some("what it was to be done to is forgotten".to_owned()), self.now());
                return Ok(self.operations.write(&work.held, ended).await?.value);
            };
            if work.held.value.action == Action::Redrive && soft.run_until_cancelled(pace.tick()).await.is_none() {
                return self.resign(work.held).await;
            }
            if work.written.elapsed() >= RENEW {
                self.renew(&mut work).await?;
                continue;
            }
            let place = work.held.value.done;
            match self.do_to(member, &mut work).await {
                Ok(End::Outcome(outcome)) => self.conclude(&mut work, (place, member), &outcome, soft).await?,
                Ok(End::Again) => drop(soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await),
                Err(error) if soft.is_cancelled() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, letter = member.id, "the bucket did not answer an operation");
                    soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await;
                }
            }
        }
        Ok(work.held.value)
    }

    fn is_ours(&self, operation: &Operation) -> bool {
        operation.is_running() && self.is_owned_here(operation)
    }

    fn is_owned_here(&self, operation: &Operation) -> bool {
        operation.owner == Some(self.delivery().context.instance)
    }

    pub(super) fn now(&self) -> envelope::Timestamp {
        self.delivery().context.clock.now()
    }

    /// Does it to one member. A handler may take longer than others wait, so the operation is renewed meanwhile.
    async fn do_to(&self, member: &Member, work: &mut Work) -> Result<End, KvError> {
        let operation = work.held.value.clone();
        if operation.action == Action::Discard {
            return self.discard_one(member, &operation).await;
        }
        if self.letters().find(&member.name).await?.is_some_and(|letter| member.was_discarded_since(&letter)) {
            return Ok(discarded_meanwhile());
        }
        let redrive = Redrive::Operation(operation.operation_id);
        let mut running =
            std::pin::pin!(self.run_letter(&member.name, redrive, |letter| !member.was_discarded_since(letter)));
        loop {
            tokio::select! {
                end = &mut running => return end,
                () = tokio::time::sleep(RENEW) => {
                    // Whatever it says: the letter goes on to its end.
                    if let Err(error) = self.renew(work).await {
                        tracing::debug!(%error, "an operation could not be renewed");
                    }
                }
            }
        }
    }

    async fn renew(&self, work: &mut Work) -> Result<(), KvError> {
        let held = match self.operations.write(&work.held, work.held.value.clone()).await {
            Ok(held) => held,
            Err(KvError::Conflict { .. }) => self.read_again(&work.held).await?,
            Err(error) => return Err(error),
        };
        (work.held, work.written) = (held, Instant::now());
        Ok(())
    }

    /// The operation as it is now; one that is gone is as it was, and nobody's.
    async fn read_again(&self, held: &Placed<Operation>) -> Result<Placed<Operation>, KvError> {
        let found = self.operations.find(held.value.operation_id).await?;
        let gone = || Placed { value: held.value.owned_by(None), ..held.clone() };
        Ok(found.unwrap_or_else(gone))
    }

    /// Writes down what became of a member: once, even when nobody knows whether the first write arrived.
    async fn conclude(
        &self,
        work: &mut Work,
        (place, member): (usize, &Member),
        outcome: &Outcome,
        soft: &CancellationToken,
    ) -> Result<(), KvError> {
        // Another process that took the operation over finds what became of the letter by itself.
        while work.held.value.done == place && self.is_owned_here(&work.held.value) {
            let mut concluded = work.held.value.clone();
            concluded.conclude(member, outcome, self.now());
            match self.operations.write(&work.held, concluded).await {
                Ok(held) => {
                    (work.held, work.written) = (held, Instant::now());
                    return Ok(());
                }
                Err(KvError::Conflict { .. }) => {}
                Err(error) if soft.is_cancelled() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, letter = member.id, "what became of a letter could not be written down yet");
                    soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await;
                }
            }
            match self.read_again(&work.held).await {
                Ok(held) => work.held = held,
                Err(error) if soft.is_cancelled() => return Err(error),
                Err(_) => drop(soft.run_until_cancelled(tokio::time::sleep(AGAIN)).await),
            }
        }
        Ok(())
    }

    /// Leaves it to whoever asks next.
    async fn resign(&self, held: Placed<Operation>) -> Result<Operation, KvError> {
        Ok(self.operations.write(&held, held.value.owned_by(None)).await?.value)
    }
}

fn pace(per_second: u16) -> Interval {
    let mut pace = interval(Duration::from_secs(1) / u32::from(per_second.max(1)));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    pace
}
