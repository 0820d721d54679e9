//! Publishes and schedules events that have no Rust type.

use std::collections::BTreeMap;

use envelope::{EventType, FlowContext, Metadata, ids};

use super::links::move_to_own_flow;
use super::origin::Lineage;
use super::{Tx, repeat};
use crate::outbox::joining::{KeyRole, Way};
use crate::outbox::schedule::changes::Change;
use crate::outbox::schedule::{Due, Waiting};
use crate::outbox::{PublishError, StagedEvent, flows};

/// An event of the service's own domain.
pub(crate) struct UntypedEvent {
    pub(crate) newest: UntypedVersion,
    key: String,
    pub(crate) key_role: KeyRole,
    /// The dual-published versions, oldest first.
    pub(crate) older: Vec<UntypedVersion>,
    /// The values that it adds to the inherited context.
    pub(crate) context: BTreeMap<String, String>,
    /// Whether it is published as by [`Tx::start_flow`].
    pub(crate) starts_flow: bool,
}

/// One major version of an event, with an encoded body.
pub(crate) struct UntypedVersion {
    pub(crate) event_type: EventType,
    pub(crate) revision: u16,
    pub(crate) body: Vec<u8>,
}

impl UntypedEvent {
    pub(crate) fn new(newest: UntypedVersion, key: String) -> Self {
        Self {
            newest,
            key,
            key_role: KeyRole::default(),
            older: Vec::new(),
            context: BTreeMap::new(),
            starts_flow: false,
        }
    }
}

impl Tx {
    /// Like [`Tx::publish`], in a transaction that handles an event.
    pub(crate) fn publish_untyped(&mut self, event: UntypedEvent) -> Result<(), PublishError> {
        let staged = self.stage_untyped(event, &self.next_lineage(None))?;
        self.keep_unless_held(staged.versions)
    }

    /// Like [`Tx::schedule`], in a transaction that handles an event. The caller has to apply the change.
    pub(crate) fn schedule_untyped(&mut self, event: UntypedEvent, due: Due) -> Result<Change, PublishError> {
        let waiting = self.stage_untyped(event, &self.next_lineage(Some(due)))?;
        self.keep(Vec::new(), self.origin.seed());
        Ok(Change::Schedule(Box::new(waiting), self.counted_from_start(due)))
    }

    /// Like [`Tx::publish_due`], for any number of events. Each is the root of its own flow. Returns its occurrence id.
    #[cfg(feature = "cron")]
    pub(crate) fn publish_untyped_due(
        &mut self,
        event: UntypedEvent,
        due: envelope::Timestamp,
    ) -> Result<uuid::Uuid, PublishError> {
        let lineage = self.next_lineage(Some(due.into()));
        let run = self.origin.seed().unwrap_or_default();
        let id = if lineage.ordinal == 0 { run } else { ids::derive(run, &self.emitter, lineage.ordinal) };
        let staged = self.stage_untyped(event, &Lineage { origin: &super::Origin::root(id), ..lineage })?;
        self.keep_unless_held(staged.versions)?;
        Ok(id)
    }

    pub(super) fn next_lineage(&self, due: Option<Due>) -> Lineage<'_> {
        let ordinal = self.told(&self.origin);
        let trace = self.trace.clone();
        Lineage { origin: &self.origin, emitter: &self.emitter, ordinal, trace, due }
    }

    fn stage_untyped(&self, event: UntypedEvent, lineage: &Lineage<'_>) -> Result<Waiting, PublishError> {
        let UntypedEvent { newest, key, key_role, older, context, starts_flow } = event;
        let mut metadata = Self::metadata_of(&self.context, newest.event_type.clone(), newest.revision, key, lineage)?;
        let adds_context = !context.is_empty();
        if adds_context {
            let added = context.into_iter().map(|(name, value)| (format!("ce-ctx{name}"), value));
            let headers: BTreeMap<_, _> = metadata.extensions.drain(..).chain(added).collect();
            metadata.extensions.extend(headers);
            FlowContext::of(&metadata).check()?;
        }
        let mut joining = if starts_flow {
            move_to_own_flow(&mut metadata, lineage.origin)?;
            lineage.origin.starting(key_role)
        } else {
            lineage.origin.joining(&metadata.key, key_role)
        };
        if adds_context && joining.way == Way::Reaction {
            joining.way = Way::ReactionWithContext;
        }
        let stage = |UntypedVersion { event_type, revision, body }| {
            let id = ids::of_major(metadata.occurrence(), event_type.major);
            StagedEvent::new(&Metadata { id, event_type, revision, ..metadata.clone() }, body)
        };
        let mut versions: Vec<_> = older.into_iter().chain([newest]).map(stage).collect::<Result<_, _>>()?;
        flows::mark(&mut versions, &metadata, &joining);
        Ok(Waiting { metadata, versions })
    }

    fn keep_unless_held(&mut self, staged: Vec<StagedEvent>) -> Result<(), PublishError> {
        if !self.repeat.is_compared {
            repeat::refuse_held(&self.context, &staged)?;
        }
        self.keep(staged, self.origin.seed());
        Ok(())
    }
}
