//! The role of an event in its flow.

use serde::{Deserialize, Serialize};

/// An event's role in its flow. An effect names its compensating event, so that `meshctl check` can verify that
/// every failing path compensates the effects before it.
///
/// [`Contract`](crate::Contract) has an example.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// Begins a flow.
    Entry,
    /// A step that needs no compensation.
    Note,
    /// A business effect that must be compensated if the flow fails later.
    Effect {
        /// The compensating event, `<domain>.<event>`.
        undone_by: &'static str,
    },
    /// The flow cannot succeed any more.
    Failure,
    /// Compensates an effect.
    Undo,
    /// Ends the flow.
    End,
}

/// [`Outcome`] as one word, the form in the catalogue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutcomeKind {
    /// [`Outcome::Entry`]
    Entry,
    /// [`Outcome::Note`]
    Note,
    /// [`Outcome::Effect`]
    Effect,
    /// [`Outcome::Failure`]
    Failure,
    /// [`Outcome::Undo`]
    Undo,
    /// [`Outcome::End`]
    End,
}

impl Outcome {
    /// The variant without its fields.
    pub fn kind(self) -> OutcomeKind {
        match self {
            Self::Entry => OutcomeKind::Entry,
            Self::Note => OutcomeKind::Note,
            Self::Effect { .. } => OutcomeKind::Effect,
            Self::Failure => OutcomeKind::Failure,
            Self::Undo => OutcomeKind::Undo,
            Self::End => OutcomeKind::End,
        }
    }

    /// The event that compensates this effect.
    pub fn undone_by(self) -> Option<&'static str> {
        match self {
            Self::Effect { undone_by } => Some(undone_by),
            _ => None,
        }
    }
}
