//! Describes how a staged event comes to its flow.

use envelope::{Event, FlowContext, Metadata};
use uuid::Uuid;

/// The parts of an event's declaration that show the kind of its key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyRole {
    /// The field that holds the key, if the program has said it.
    pub(crate) field: Option<String>,
    pub(crate) is_entry: bool,
}

impl KeyRole {
    pub(crate) fn of<E: Event>() -> Self {
        Self { field: E::KEY_FIELD.map(str::to_owned), is_entry: E::IS_ENTRY }
    }
}

/// How an event comes to its flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// A request, a timer or a cron run has published it.
    Request,
    /// It was given to `start_flow`.
    Start,
    /// It is in the flow of its cause, whose context the claim has remembered.
    Reaction,
    /// The same, after its handler has changed that context.
    ReactionWithContext,
}

impl Way {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Start => "start",
            Self::Reaction | Self::ReactionWithContext => "reaction",
        }
    }
}

/// The arguments with which the database completes the headers of a staged event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Joining {
    pub(crate) way: Way,
    /// The key or the id of the flow that a request or a timer continues.
    pub(crate) continues: Option<String>,
    pub(crate) key: KeyRole,
}

impl Joining {
    /// Whether the database has anything to add or to remember. Most events spare it the round trip.
    pub(super) fn is_needed_for(&self, event: &Metadata) -> bool {
        if self.way == Way::Reaction && !self.key.is_entry {
            return false;
        }
        let has_kind = Uuid::try_parse(&event.key).is_err();
        let has_context = FlowContext::of(event).iter().next().is_some();
        let may_be_later = self.continues.is_some() || !self.key.is_entry;
        match self.way {
            Way::Request => has_context || has_kind || may_be_later,
            Way::Start | Way::ReactionWithContext => true,
            Way::Reaction => has_context || has_kind,
        }
    }
}
