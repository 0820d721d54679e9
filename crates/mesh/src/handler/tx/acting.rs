//! Stages the record of an operator's act, which is the cause of whatever else the act publishes.

use envelope::{EventType, Metadata, SubjectError, Timestamp};
use protocol::act::EVENT;
use uuid::Uuid;

use super::{Origin, Tx};
use crate::outbox::{PublishError, StagedEvent};

/// The key of an act's record. It is no key of the flow, whose sequence numbers and order the record must leave alone.
pub(crate) fn record_key(act_id: Uuid) -> String {
    format!("act-{act_id}")
}

impl Tx {
    /// Makes this the transaction of an act, and returns the metadata of its record. `context` holds the flow's
    /// headers.
    pub(crate) fn enter_act(
        &mut self,
        act_id: Uuid,
        flow_id: Uuid,
        context: Vec<(String, String)>,
    ) -> Result<Metadata, PublishError> {
        let record = Metadata {
            id: act_id,
            source: format!("urn:mesh:{}", self.context.name),
            event_type: EventType::new(self.context.name, EVENT, 1).map_err(SubjectError::from)?,
            // The row gives the real values, see `outbox`.
            time: Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH),
            key: record_key(act_id),
            revision: 1,
            correlation_id: flow_id,
            causation_id: None,
            sequence: 0,
            emitter: format!("{}@{}", self.emitter, self.context.build),
            hops: 0,
            trace: self.trace.clone(),
            occurrence_id: None,
            extensions: context,
        };
        self.origin = Origin::from(&record);
        Ok(record)
    }

    /// Claims an act, once any other transaction with its id has ended. Returns false if that one has committed.
    ///
    /// The claim is the version row of the record's key. It never expires, and a recovery restores it with the record.
    pub(crate) async fn claim_act(&mut self, act_id: Uuid) -> sqlx::Result<bool> {
        let insert = sqlx::query!(
            "insert into mesh.key_version (partition_key, version) values ($1, 0) on conflict do nothing",
            record_key(act_id)
        );
        Ok(insert.execute(&mut **self).await?.rows_affected() == 1)
    }

    /// Stages a record, ahead of the event that it has caused.
    pub(crate) fn record_act(&mut self, record: &Metadata, body: Vec<u8>) -> Result<(), PublishError> {
        self.staged.insert(0, StagedEvent::new(record, body)?);
        Ok(())
    }

    pub(crate) fn staged_events(&self) -> &[StagedEvent] {
        &self.staged
    }
}
