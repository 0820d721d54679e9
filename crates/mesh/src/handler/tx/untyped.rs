//! Publishes events that have no Rust type.

use envelope::EventType;

use super::origin::Lineage;
use super::{Tx, repeat};
use crate::outbox::{PublishError, StagedEvent};

/// An event of the service's own domain, with an encoded body.
pub(crate) struct UntypedEvent {
    pub(crate) event_type: EventType,
    pub(crate) revision: u16,
    pub(crate) key: String,
    pub(crate) body: Vec<u8>,
}

impl Tx {
    /// Like [`Tx::publish`], in a transaction that handles an event.
    pub(crate) fn publish_untyped(&mut self, event: UntypedEvent) -> Result<(), PublishError> {
        let (ordinal, trace) = (self.told(&self.origin), self.trace.clone());
        let lineage = Lineage { origin: &self.origin, emitter: &self.emitter, ordinal, trace, due: None };
        let metadata = Self::metadata_of(&self.context, event.event_type, event.revision, event.key, &lineage)?;
        let staged = vec![StagedEvent::new(&metadata, event.body)?];
        if !self.repeat.is_compared {
            repeat::refuse_held(&self.context, &staged)?;
        }
        self.keep(staged, self.origin.seed());
        Ok(())
    }
}
