//! Operators' acts on flows: what is possible, a preview with its outcome, and the record.

use envelope::json::Json;
use flows::operator::{PlannedAct, Status};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Saga, Time, Unavailable};

/// The acts that are possible on some flows.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ActChoices {
    /// The number of flows that are selected.
    pub flows: usize,
    /// The key of the newest of them.
    pub key: String,
    /// The events that the services offer.
    pub offered: Vec<OfferedEvent>,
    /// The events that are scheduled in the newest flow, earliest first.
    pub scheduled: Vec<ScheduledEvent>,
    /// The saga states of the newest flow.
    pub sagas: Vec<CorrectableSaga>,
    /// Every declared event, since other flows than the newest may have scheduled any.
    pub events: Vec<String>,
    /// The services whose choices are missing.
    pub unavailable: Vec<Unavailable>,
}

/// An event that an operator may publish.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct OfferedEvent {
    /// `<domain>.<event>`.
    pub event: String,
    /// The field of the body that the service fills with the key.
    pub key_field: String,
    /// The JSON Schema of the body.
    #[schema(value_type = Object)]
    pub schema: Value,
}

/// A scheduled event that is not published yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ScheduledEvent {
    /// Its id.
    pub event_id: Uuid,
    /// `<domain>.<event>`.
    pub event: String,
    /// Its key.
    pub key: String,
    /// When it is published.
    pub due_at: Time,
}

/// A saga's state, with the `revision` that a correction of it names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct CorrectableSaga {
    /// The state.
    #[serde(flatten)]
    pub saga: Saga,
    /// It changes with the state.
    pub revision: String,
}

/// The kinds of act.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ActKind {
    /// Publish an offered event.
    Publish,
    /// Make a scheduled event due now.
    Fire,
    /// Cancel a scheduled event.
    Unschedule,
    /// Change some values of a saga's state.
    Correct,
}

/// Asks what an act would do to one flow, or to all that match a filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ActRequest {
    /// The flow, by its id or by the key that it started from.
    pub flow: Option<String>,
    /// In place of `flow`: the query string of a list of flows, such as `state=stuck&kind=order`.
    pub filter: Option<String>,
    /// The kind of act.
    pub action: ActKind,
    /// The event to publish, fire or unschedule, as `<domain>.<event>`.
    pub event: Option<String>,
    /// The scheduled event to fire or unschedule. By default it is the next one of each key.
    pub event_id: Option<Uuid>,
    /// With `flow`: the key of the event or the state, if that is not the flow's.
    pub key: Option<String>,
    /// The body to publish, as JSON text. The service adds the key's field.
    pub body: Option<String>,
    /// The service whose saga is corrected.
    pub service: Option<String>,
    /// The saga to correct.
    pub saga: Option<String>,
    /// With `flow`: the revision of the state that was shown. By default it is that of the preview.
    pub revision: Option<String>,
    /// The values to set, each as `field=value`. The field is `a.b.0`, and the value is JSON or else a string.
    #[serde(default)]
    pub set: Vec<String>,
    /// The fields to remove.
    #[serde(default)]
    pub unset: Vec<String>,
}

/// Applies the acts of a preview. Repeating the request applies nothing twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ActConfirmation {
    /// Why, for the record in each flow.
    pub reason: String,
}

/// Some acts that were previewed together, and how far they are applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ActOperation {
    /// Stands for exactly these acts.
    pub id: Uuid,
    /// Their kind.
    pub action: ActKind,
    /// `previewed`, `running` or `finished`.
    pub state: String,
    /// The operator who has confirmed it.
    pub who: Option<String>,
    /// Why.
    pub reason: Option<String>,
    /// At least one for each selected flow.
    pub acts: Vec<FlowAct>,
}

/// One act on one flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct FlowAct {
    /// The flow.
    pub flow_id: Uuid,
    /// The key that it is about.
    pub key: String,
    /// The service that carries it out.
    pub service: String,
    /// The act in a few words; null if the preview has refused it.
    pub what: Option<String>,
    /// Its further consequences.
    pub remarks: Vec<String>,
    /// The waits of its event, as the preview has found them. Until they end, an applied act has not taken effect.
    pub waits: Vec<String>,
    /// The saga's state before a correction, as indented JSON.
    pub before: Option<String>,
    /// The state after it, or the body that is published.
    pub after: Option<String>,
    /// How far it has come.
    pub outcome: ActOutcome,
    /// Why it was refused, or its outcome is unknown.
    pub detail: Option<String>,
}

impl FlowAct {
    pub(crate) fn new(act: &PlannedAct, service: &str) -> Self {
        let accepted = act.preview.as_ref().filter(|_| act.what.is_some());
        let state = accepted.and_then(|preview| preview.state.as_ref());
        let body = accepted.and_then(|preview| preview.events.last()).map(|event| &event.body);
        let (outcome, detail) = match act.status {
            Status::WouldApply => (ActOutcome::WouldApply, None),
            Status::Applied | Status::AlreadyApplied if act.is_pending() => (
                ActOutcome::Unknown,
                Some("it is committed, but its record is not in the stream yet, so a failover could lose it"),
            ),
            Status::Applied | Status::AlreadyApplied => (ActOutcome::Applied, None),
            Status::Refused => (ActOutcome::Refused, act.detail.as_deref()),
            Status::NotSent => {
                (ActOutcome::Unknown, Some("it was not sent, because the service had stopped answering"))
            }
            _ => (ActOutcome::Unknown, act.detail.as_deref()),
        };
        Self {
            flow_id: act.flow_id,
            key: act.key.clone(),
            service: service.to_owned(),
            what: act.what.clone(),
            remarks: act.remarks.clone(),
            waits: act.waits.clone(),
            before: state.map(|state| indented(&state.before)),
            after: state.map(|state| &state.after).or(body).map(|json| indented(json)),
            outcome,
            detail: detail.map(str::to_owned),
        }
    }
}

fn indented(json: &str) -> String {
    Json::parse(json.as_bytes()).map_or_else(|_| json.to_owned(), |value| format!("{value:#}"))
}

/// How far an act has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ActOutcome {
    /// The preview has accepted it.
    WouldApply,
    /// It is committed, and the stream has its record.
    Applied,
    /// It has changed nothing.
    Refused,
    /// The service did not answer, or the stream lacks the record. Confirming again is safe.
    Unknown,
}

/// An act that a flow's events record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct RecordedAct {
    /// The event that records it.
    pub event_id: Uuid,
    /// The operator.
    pub who: String,
    /// When it was committed.
    pub at: Time,
    /// The operator's reason.
    pub reason: String,
    /// The act in a few words.
    pub what: String,
    /// Its key if that is not the flow's, the former due time, or each change of a state.
    pub details: Vec<String>,
}
