//! Reads dead letters by their event, and releases those whose [major version](crate::delivery::versions) their subscriber does not
//! read. Their rerun finds the readable version in the stream.

use std::time::Duration;

use envelope::Timestamp;
use uuid::Uuid;

use super::{Letter, Letters};
use crate::delivery::Incoming;
use crate::delivery::versions::UNREAD;
use crate::handler::failure::Postponed;
use crate::nats::bucket::{KvError, StoredEntry};

impl Letters {
    /// The message of a delivery that is parked or dead.
    pub(in crate::store::kv) async fn kept(
        &self,
        event_id: Uuid,
        subscriber: &str,
    ) -> Result<Option<Incoming>, KvError> {
        match self.of_event(event_id, subscriber).await? {
            Some(stored) => self.read_message(&stored).await,
            None => Ok(None),
        }
    }

    pub(in crate::store::kv) async fn release_unread(&self, event_id: Uuid, subscriber: &str) -> Result<(), KvError> {
        let found = self.of_event(event_id, subscriber).await?;
        let Some(stored) = found.filter(|stored| UNREAD.contains(&stored.value.reason.as_str())) else { return Ok(()) };
        let released = Postponed { delay: Duration::ZERO, why: "the stream has a version that it reads".to_owned() };
        self.change(&stored.value.name(), |stored| stored.postponed(&released, 0)).await
    }

    async fn of_event(&self, event_id: Uuid, subscriber: &str) -> Result<Option<StoredEntry<Letter>>, KvError> {
        let copies = self.0.read_all::<Letter>(&format!("*.{subscriber}.*.{event_id}")).await?;
        Ok(copies.into_iter().max_by_key(|copy| copy.revision))
    }

    async fn read_message(&self, stored: &StoredEntry<Letter>) -> Result<Option<Incoming>, KvError> {
        let Letter { event_id, subscriber, message, stream_sequence, .. } = &stored.value;
        let raw = self.raw(*event_id, subscriber, message).await?.ok();
        Ok(raw.map(|raw| Incoming::new(raw, *stream_sequence, Timestamp::from_offset(stored.kept_at()), true)))
    }
}
