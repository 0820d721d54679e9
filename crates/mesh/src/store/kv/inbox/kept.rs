//! Deliveries of which there is a letter, run again: from kept to claimed to settled, or back to kept.

use std::collections::HashMap;

use uuid::Uuid;

use super::{KvInbox, RACES_MAX, entry_key};
use crate::delivery::{Ended, Execution, Verdict};
use crate::nats::bucket::{Found, KvError};
use crate::store::kv::entry::{self, Entry, Redrive, Requeue, State};

/// A delivery that is to be run again.
#[derive(Debug, Clone, Copy)]
pub(in crate::store::kv) struct Requeued {
    pub(in crate::store::kv) subscriber: &'static str,
    /// By which it was kept.
    pub(in crate::store::kv) event_id: Uuid,
    /// By which this build reads it.
    pub(in crate::store::kv) read_as: Uuid,
    /// Executions that its letter knows of.
    pub(in crate::store::kv) counted: u32,
    pub(in crate::store::kv) redrive: Redrive,
}

impl KvInbox {
    /// Claims the delivery, unless it is settled, or somebody else has it, or `admits` puts off the execution of this number.
    pub(in crate::store::kv) async fn requeue(
        &self,
        delivery: Requeued,
        mut admits: impl FnMut(u32) -> bool,
    ) -> Result<Requeue, KvError> {
        let Requeued { subscriber, event_id, read_as, counted, redrive } = delivery;
        let decide = if read_as == event_id { entry::requeue } else { entry::requeue_renamed };
        if read_as != event_id {
            match self.state(event_id, subscriber).await? {
                None => return Ok(Requeue::Forgotten),
                Some(State::Settled) => return Ok(Requeue::Settled),
                Some(_) => {}
            }
        }
        let key = entry_key(read_as, subscriber);
        for _ in 0..RACES_MAX {
            let found = self.entries.get::<Entry>(&key).await?;
            let lapsed = self.lapsed((read_as, subscriber), found.as_ref());
            let value = found.as_ref().map(|found| &found.value);
            match decide(value, counted, self.context.instance, redrive, lapsed) {
                Requeue::Write(entry) => {
                    if !admits(entry.attempt) {
                        return Ok(Requeue::Elsewhere);
                    }
                    match self.write(&key, &entry, found.map_or(0, |found| found.revision)).await {
                        Ok(_) => return Ok(Requeue::Write(entry)),
                        Err(KvError::Conflict { .. }) => {}
                        Err(error) => return Err(error),
                    }
                }
                // This process does not take the letter away before it knows that the server has what the handler wrote.
                Requeue::Settled if self.is_unrecorded(read_as, subscriber) => return Ok(Requeue::Ours(counted + 1)),
                met => return Ok(met),
            }
        }
        Ok(Requeue::Elsewhere)
    }

    /// Marks a delivery as one of which there is a letter. False when it is settled.
    pub(super) async fn mark_kept(&self, key: &str, attempt: u32) -> Result<bool, KvError> {
        let instance = self.context.instance;
        self.change(key, |found| match found {
            Some(entry) if entry.is_concluded() => (None, entry.state != State::Settled),
            _ => (Some(Entry::kept(attempt, instance)), true),
        })
        .await
    }

    /// Whether a handler may be running for a letter of this delivery. `is_running_here` speaks for this process.
    pub(in crate::store::kv) async fn is_being_redriven(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
        is_running_here: bool,
    ) -> Result<bool, KvError> {
        let found = self.entries.get::<Entry>(&entry_key(event_id, subscriber)).await?;
        let lapsed = self.lapsed((event_id, subscriber), found.as_ref());
        let claim = found.map(|found| found.value).filter(|entry| entry.is_redrive(entry.attempt));
        let is_ours_live = is_running_here || self.is_unrecorded(event_id, subscriber);
        Ok(claim.is_some_and(|claim| if self.is_foreign_claim(&claim) { !lapsed } else { is_ours_live }))
    }

    /// Ends the claim of execution number `attempt` of a letter: the delivery is kept on, after `counted` executions.
    pub(in crate::store::kv) async fn keep_on(
        &self,
        subscriber: &str,
        read_as: Uuid,
        attempt: u32,
        counted: u32,
    ) -> Result<(), KvError> {
        let instance = self.context.instance;
        self.change(&entry_key(read_as, subscriber), |found| match found {
            Some(entry) if entry.is_redrive(attempt) => (Some(Entry::kept(counted, instance)), ()),
            _ => (None, ()),
        })
        .await
    }

    /// Settles a delivery that was kept under another id than the one by which it was read and settled.
    pub(in crate::store::kv) async fn settle_as_well(&self, subscriber: &str, event_id: Uuid) -> Result<(), KvError> {
        let instance = self.context.instance;
        self.change(&entry_key(event_id, subscriber), |found| match found {
            Some(entry) if entry.state != State::Settled => (Some(Entry::settled(entry.attempt, instance, None)), ()),
            _ => (None, ()),
        })
        .await
    }

    /// How far a delivery is; nothing when it was not begun, or is forgotten.
    pub(in crate::store::kv) async fn state(&self, event_id: Uuid, subscriber: &str) -> Result<Option<State>, KvError> {
        Ok(self.entry(event_id, subscriber).await?.map(|entry| entry.state))
    }

    /// What is known about a delivery.
    pub(in crate::store::kv) async fn entry(&self, event_id: Uuid, subscriber: &str) -> Result<Option<Entry>, KvError> {
        let found = self.entries.get::<Entry>(&entry_key(event_id, subscriber)).await?;
        Ok(found.map(|found| found.value))
    }

    /// The same about many; those that nothing is known about are left out.
    pub(in crate::store::kv) async fn entries(
        &self,
        deliveries: Vec<(Uuid, String)>,
    ) -> Result<HashMap<(Uuid, String), Entry>, KvError> {
        let keys: HashMap<String, (Uuid, String)> =
            deliveries.into_iter().map(|delivery| (entry_key(delivery.0, &delivery.1), delivery)).collect();
        let found = self.entries.read_each::<Entry>(keys.keys().cloned().collect()).await?;
        Ok(found.into_iter().filter_map(|entry| Some((keys.get(&entry.key)?.clone(), entry.value))).collect())
    }

    /// Whether its effect has happened and could not be recorded yet.
    pub(in crate::store::kv) fn is_unrecorded(&self, event_id: Uuid, subscriber: &'static str) -> bool {
        self.memory().unrecorded.contains_key(&(event_id, subscriber))
    }

    /// A letter's execution was claimed before it began.
    pub(super) async fn claimed_before(
        &self,
        execution: &Execution<()>,
    ) -> Result<Result<Found<Entry>, Ended>, KvError> {
        let key = entry_key(execution.incoming.id(), execution.name);
        let is_ours = |entry: &Entry| entry.is_redrive(execution.attempt) && entry.instance == self.context.instance;
        Ok(match self.entries.get::<Entry>(&key).await? {
            Some(Found { value, revision }) if is_ours(&value) => {
                self.stake(&key, value, revision).await?.ok_or(Ended::Elsewhere)
            }
            Some(found) if found.value.state == State::Settled => Err(Ended::Settled(Verdict::Duplicate)),
            _ => Err(Ended::Elsewhere),
        })
    }
}
