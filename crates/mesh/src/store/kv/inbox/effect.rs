//! The record of what a handler did, which comes after it.

use super::{KvInbox, entry_key};
use crate::delivery::{Ended, Execution, Verdict};
use crate::handler::subscriber::Handled;
use crate::nats::bucket::writes::Writes;
use crate::nats::bucket::{Found, KvError};
use crate::store::kv::entry::{Entry, State};

/// What a handler did.
#[derive(Debug, Clone)]
pub(super) struct Done {
    pub(super) handled: Handled,
    pub(super) writes: Writes,
    /// Its claim, as it was written just before.
    pub(super) claim: Found<Entry>,
}

/// What became of the record of an effect.
enum Recorded {
    Settled,
    /// There is a dead letter, which is a record of its own.
    Kept,
    /// The server may have come back with an older store, and the handler has to run again.
    Lost,
}

impl KvInbox {
    /// Records what the handler did. What happened has happened, whatever was written about it meanwhile.
    pub(super) async fn settle(&self, execution: &Execution<()>, done: Done) -> Ended {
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
                    Recorded::Lost => {
                        Ended::Outage("the server may have come back without what the handler wrote".to_owned())
                    }
                }
            }
            Err(error) => {
                self.memory().unrecorded.insert(key, done);
                Ended::Outage(error.to_string())
            }
        }
    }

    async fn record(&self, execution: &Execution<()>, done: &Done) -> Result<Recorded, KvError> {
        let entry = entry_key(execution.incoming.id(), execution.name);
        // Before, so that no settlement of what is lost stands, should the process end. And after: the server may go in between.
        if done.writes.are_held(&self.broker).await? {
            match self.write_settlement(execution, done, &entry).await? {
                Recorded::Settled if !done.writes.are_held(&self.broker).await? => {}
                recorded => return Ok(recorded),
            }
        }
        // Also the settlement of an earlier try, which had no answer. That of another replica is of an execution of its own.
        let is_ours = |entry: &Entry| entry.state == State::Settled && entry.instance == self.context.instance;
        self.change(&entry, |found| (found.is_some_and(is_ours).then(|| done.claim.value.clone()), Recorded::Lost))
            .await
    }

    async fn write_settlement(&self, execution: &Execution<()>, done: &Done, entry: &str) -> Result<Recorded, KvError> {
        let (attempt, instance) = (execution.attempt, self.context.instance);
        let no_effect = if let Handled::NoEffect(reason) = done.handled { Some(reason) } else { None };
        let settled =
            Entry { content: Some(execution.incoming.content()), ..Entry::settled(attempt, instance, no_effect) };
        self.change_from(Some(done.claim.clone()), entry, |found| match found {
            Some(entry) if entry.state == State::Settled => (None, Recorded::Settled),
            // There is a letter of it now, which stays until it is run again. What ran for the letter is its end.
            Some(entry) if entry.is_concluded() && execution.letter.is_none() => (None, Recorded::Kept),
            _ => (Some(settled.clone().over(found)), Recorded::Settled),
        })
        .await
    }
}
