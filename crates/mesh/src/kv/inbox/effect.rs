//! The record of what a handler did, which comes after it.

use super::{KvInbox, entry_key};
use crate::delivery::{Ended, Execution, Verdict};
use crate::kv::bucket::{Found, KvError};
use crate::kv::entry::{Entry, State};
use crate::kv::writes::Writes;
use crate::subscriber::Handled;

/// What a handler did.
#[derive(Debug, Clone)]
pub(super) struct Done {
    pub(super) handled: Handled,
    pub(super) writes: Writes,
    /// How often the connection had been lost when it began.
    pub(super) disconnects: u64,
    /// Its claim, as it was written just before.
    pub(super) claim: Found<Entry>,
}

/// What became of the record of an effect.
enum Recorded {
    Settled,
    /// There is a dead letter, which is a record of its own.
    Kept,
    /// The server came back with an older store, and the handler has to run again.
    Lost,
}

impl KvInbox {
    /// Records what the handler did. What happened has happened, whatever was written about it meanwhile.
    pub(super) async fn settle(&self, execution: &Execution, done: Done) -> Ended {
        let key = (execution.incoming.id(), execution.name);
        let handled = done.handled;
        match self.record(execution, &done).await {
            Ok(recorded) => {
                self.memory().unrecorded.remove(&key);
                match recorded {
                    Recorded::Settled => Ended::Settled(handled.into()),
                    Recorded::Kept => {
                        tracing::warn!(subscriber = key.1, event = %key.0, "handled after it was kept as a dead letter");
                        Ended::Settled(Verdict::Duplicate)
                    }
                    Recorded::Lost => Ended::Outage("the server came back without what the handler wrote".to_owned()),
                }
            }
            Err(error) => {
                self.memory().unrecorded.insert(key, done);
                Ended::Outage(error.to_string())
            }
        }
    }

    async fn record(&self, execution: &Execution, done: &Done) -> Result<Recorded, KvError> {
        let (attempt, instance) = (execution.attempt, self.context.instance);
        let no_effect = if let Handled::NoEffect(reason) = done.handled { Some(reason) } else { None };
        let entry = entry_key(execution.incoming.id(), execution.name);
        // Without a disconnection the server is the one that has acknowledged the handler's writes.
        let may_be_lost = || !done.writes.is_empty() && done.disconnects != self.broker.events().disconnects();
        let recorded = self.change_from(Some(done.claim.clone()), &entry, |found| match found {
            Some(entry) if entry.state == State::Settled => (None, Recorded::Settled),
            // There is a letter of it now, which stays until it is run again. What ran for the letter is its end.
            Some(entry) if entry.is_concluded() && execution.letter.is_none() => (None, Recorded::Kept),
            // The claim is older than the writes, and gone. Their revisions would not tell: those are given out anew.
            _ if found.is_none_or(|entry| self.is_foreign_claim(entry)) && may_be_lost() => (None, Recorded::Lost),
            _ => (Some(Entry::settled(attempt, instance, no_effect).over(found)), Recorded::Settled),
        });
        match recorded.await? {
            Recorded::Settled => {}
            other => return Ok(other),
        }
        if !may_be_lost() || done.writes.are_held(&self.broker).await? {
            return Ok(Recorded::Settled);
        }
        self.change(&entry, |found| (Some(Entry::claimed(attempt, instance, Vec::new()).over(found)), ())).await?;
        Ok(Recorded::Lost)
    }
}
