//! A fact that shows that facts get through. It takes the way of all others, and nobody reacts to it.

use envelope::{EventType, Metadata, SubjectError, Timestamp};
use uuid::Uuid;

use super::Tx;
use crate::outbox::{PublishError, StagedFact};

/// The name of the fact, in the domain of each service.
const ROUTE_PROBED: &str = "route_probed";

impl Tx {
    /// Stages the fact under this id, as the root of a flow of its own.
    pub(crate) fn probe_route(&mut self, id: Uuid) -> Result<(), PublishError> {
        let metadata = Metadata {
            id,
            source: format!("urn:mesh:{}", self.context.name),
            event_type: EventType::new(self.context.name, ROUTE_PROBED, 1).map_err(SubjectError::from)?,
            // The row gives the real values, see `outbox`.
            time: Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH),
            key: id.to_string(),
            revision: 1,
            correlation_id: id,
            causation_id: None,
            sequence: 0,
            emitter: format!("{}@{}", self.emitter, self.context.build),
            hops: 0,
            trace: self.trace.clone(),
            occurrence_id: None,
            extensions: Vec::new(),
        };
        self.keep(vec![StagedFact::new(&metadata, b"{}".to_vec())?], None);
        Ok(())
    }
}
