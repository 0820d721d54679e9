//! An operator's acts on a flow: `act.list` says what is possible, `act.preview` tries one, and `act.apply` commits it.
//!
//! The owning service carries an act out in one transaction, which also writes its [`Record`] to the outbox. It refuses
//! an act with the code 400 if the act can never work, 404 if its subject is not there, and 409 if something has
//! changed. After 500 or no reply, the same request may be sent again.

mod record;

use std::collections::BTreeMap;

use envelope::json::Json;
use envelope::{FlowContext, Metadata, Timestamp, ids};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

pub use record::{Change, Done, EMITTER, EVENT, Found, NewValue, Record, is_of_act, is_record};

/// The most requests to `act.apply` that one replica works on at a time.
pub const APPLIES_AT_ONCE: usize = 16;

/// The longest `who` and the longest `because`, in characters.
pub const TEXT_CHARS_MAX: usize = 500;

/// The request of `act.list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListRequest {
    /// The flow, as the correlation id that its events carry.
    pub flow_id: Uuid,
}

/// The reply of `act.list`. The saga states of a flow come from [`SagasRequest`](crate::saga::SagasRequest).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Choices {
    /// The events that the service offers, in any flow.
    pub offered: Vec<Offered>,
    /// The events that it has scheduled in the flow, earliest first.
    pub scheduled: Vec<Timer>,
}

/// An event that an operator may publish.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Offered {
    /// `<domain>.<event>`.
    pub event: String,
    /// The field of the body that holds the key. The service fills it in.
    pub key_field: String,
    /// The JSON Schema of the body, in its newest major version.
    pub schema: Value,
}

/// A scheduled event that is not published yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timer {
    /// The id of its newest major version.
    pub event_id: Uuid,
    /// `<domain>.<event>`.
    pub event: String,
    /// Its key.
    pub key: String,
    /// When it is published.
    pub due_at: Timestamp,
}

/// The request of `act.preview`, and the main part of an [`ApplyRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Act {
    /// The flow that gets the record, and any event.
    pub flow_id: Uuid,
    /// The flow's context, which these events carry too.
    #[serde(default)]
    pub context: BTreeMap<String, String>,
    /// The operator's wish.
    pub action: Action,
}

impl Act {
    /// An act on the flow that has these events, in stream order. It takes the context of the first that has one.
    pub fn new<'a>(flow_id: Uuid, events: impl IntoIterator<Item = &'a Metadata>, action: Action) -> Self {
        let mut contexts = events.into_iter().map(FlowContext::of);
        let context = contexts.find(|context| *context != FlowContext::new()).unwrap_or_default();
        let context = context.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { flow_id, context, action }
    }
}

/// The kinds of act. JSON travels as text, so that no reader rounds its numbers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Action {
    /// Publishes an [`Offered`] event.
    Publish {
        /// `<domain>.<event>`.
        event: String,
        /// Its key, usually the flow's. A body with another key is refused.
        key: String,
        /// A JSON object, which may lack the key's field.
        body: String,
    },
    /// Makes a scheduled event due now.
    Fire {
        /// See [`Timer::key`].
        key: String,
        /// See [`Timer::event_id`].
        event_id: Uuid,
    },
    /// Cancels a scheduled event.
    Unschedule {
        /// See [`Timer::key`].
        key: String,
        /// See [`Timer::event_id`].
        event_id: Uuid,
    },
    /// Changes some values of a saga's state.
    Correct {
        /// The saga's name.
        saga: String,
        /// The key of the state.
        key: String,
        /// The [`revision`] of the state that the operator was shown. Only a preview may go without it.
        revision: Option<String>,
        /// The changes, which apply in this order to the state as it is stored.
        changes: Vec<Edit>,
        /// The names of the project's personal fields. Their values, and those of the saga's own, stay out of the
        /// record.
        personal: Vec<String>,
    },
}

/// Sets or removes one value of a saga's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Edit {
    /// The fields and list positions that lead to the value. All but the last must exist. Empty for the whole state.
    pub path: Vec<String>,
    /// The new value as JSON text, or `None` to remove it.
    pub value: Option<String>,
}

impl Edit {
    /// An edit that sets `value`.
    #[must_use]
    pub fn set(path: Vec<String>, value: &Json) -> Self {
        Self { path, value: Some(value.to_string()) }
    }
}

/// A short digest of a [`SagaState`](crate::saga::SagaState)'s `version` and unmasked `state`, which changes with them.
#[must_use]
pub fn revision(version: i32, state: &str) -> String {
    let digest = ids::derive_named(Uuid::nil(), &version.to_string(), state);
    format!("{:012x}", digest.as_u128() & 0xffff_ffff_ffff)
}

/// The reply of `act.preview`, which has changed nothing. Personal fields are not masked yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Preview {
    /// The events that an [`Action::Publish`] would publish: one for each major version, the oldest first.
    pub events: Vec<PreviewedEvent>,
    /// The scheduled event of an [`Action::Fire`] or an [`Action::Unschedule`], or those that a correction would cancel
    /// by ending its saga.
    pub scheduled: Vec<Timer>,
    /// The outcome of an [`Action::Correct`].
    pub state: Option<PreviewedState>,
}

/// One major version of an event that would be published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewedEvent {
    /// `<domain>.<event>.v<major>`.
    pub event_type: String,
    /// Its key.
    pub key: String,
    /// Its body as JSON text.
    pub body: String,
}

/// A saga's state around a correction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PreviewedState {
    /// The [`revision`] of `before`, which the act needs.
    pub revision: String,
    /// The stored state as JSON text.
    pub before: String,
    /// The state that would be stored, as the saga's type writes it.
    pub after: String,
    /// Whether the saga had ended.
    pub had_ended: bool,
    /// Whether it would have ended.
    pub has_ended: bool,
    /// Whether the record would hold every new value. If not, a failover that loses the correction can only report it.
    pub is_repeatable: bool,
}

/// The request of `act.apply`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    /// Chosen by the caller for this act on this flow, so that a repeated request does nothing. It becomes the record's
    /// id.
    pub act_id: Uuid,
    /// The operator. It stands in the stream.
    pub who: String,
    /// The reason. It stands in the stream.
    pub because: String,
    /// The act.
    pub act: Act,
}

/// The reply of `act.apply`: the act is committed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Applied {
    /// Whether an earlier request with this id had committed it.
    pub is_repeat: bool,
    /// Whether the stream has its record. Until then a failover can lose the act without a trace, so a tool must say
    /// so. The service waits some seconds for this, and the same request asks again.
    pub is_in_stream: bool,
}
