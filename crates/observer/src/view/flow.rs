//! Flows: lists, one flow's timeline, and look-up.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Header, LetterAct, RecordedAct, Related, Status, Time};

/// One page of flows, newest first, and how far those with parts have come.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct FlowList {
    /// How current it is.
    pub status: Status,
    /// The flows.
    pub flows: Vec<FlowRow>,
    /// Flows on all pages; null if more than 100,000 match a filter by time, context or starter.
    pub total: Option<u64>,
    /// Flows on the pages before this one; null if there are more than 100,000.
    pub newer: Option<u64>,
    /// The `cursor` of the page before this one; null if that is the first page, or `newer` is null.
    pub previous_cursor: Option<String>,
    /// The `cursor` of the next page.
    pub next_cursor: Option<String>,
    /// The values that the filters can take.
    pub choices: Choices,
    /// By flow id, the parts of the step that the flow is waiting for, if there are several.
    pub parts: BTreeMap<String, Tally>,
}

/// How many parts of a step are answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Tally {
    /// The parts that have their answer.
    pub answered: u64,
    /// All parts so far.
    pub total: u64,
}

/// An open step that has opened more than once, or for another key than the flow's own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct StepParts {
    /// The step, which is due when its most urgent part is.
    #[serde(flatten)]
    pub step: ExpectedStep,
    /// How far it has come.
    #[serde(flatten)]
    pub tally: Tally,
    /// The answers that named no part by key or by cause. If there are any, other parts than those listed may be the open ones.
    pub counted: usize,
    /// The parts without an answer.
    pub open: Vec<OpenPart>,
}

/// A part without an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct OpenPart {
    /// Its key, or its number where parts share a key.
    pub name: String,
    /// The key of its event.
    pub key: String,
    /// The event that opened it.
    pub event_id: Uuid,
    /// Until it is due; negative when it is late.
    pub due_in_ms: i64,
    /// The position of its cause in `why`; null if it only waits for another step.
    pub why: Option<usize>,
}

/// A dead letter of a flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct FailedDelivery {
    /// The service that has it.
    pub service: String,
    /// Its number in that service.
    pub id: i64,
    /// The subscriber that failed.
    pub subscriber: String,
    /// The event's type, with its major version.
    pub event_type: String,
    /// The event's key.
    pub key: String,
    /// The last error.
    pub error: String,
}

/// A delivery of a flow that is parked behind an earlier one of its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct BlockedDelivery {
    /// The service that has both.
    pub service: String,
    /// The subscriber that waits.
    pub subscriber: String,
    /// The event that it has not handled.
    pub event_id: Uuid,
    /// The first of the deliveries that it waits for.
    pub blocker: Blocker,
}

/// The delivery that blocks a key. It may be another subscriber's, and of another flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Blocker {
    /// Its number among the service's dead letters.
    pub id: Option<i64>,
    /// Its subscriber.
    pub subscriber: String,
    /// Its event.
    pub event_id: Uuid,
    /// The event's type, with its major version.
    pub event_type: String,
    /// The event's flow.
    pub flow_id: Option<Uuid>,
    /// `dead`, `retrying`, `paused` or `postponed`.
    pub why: String,
}

/// The values that the filters of a list can take.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct Choices {
    /// For `state`.
    pub states: Vec<String>,
    /// For `kind`.
    pub kinds: Vec<String>,
    /// For `cause`.
    pub causes: Vec<String>,
    /// For `type`.
    pub events: Vec<String>,
    /// For `service`.
    pub services: Vec<String>,
}

/// A flow in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct FlowRow {
    /// The correlation id of its events.
    pub flow_id: Uuid,
    /// The key that it started from, else its id.
    pub key: String,
    /// Its declared kind.
    pub kind: Option<String>,
    /// `running`, `compensating`, `late`, `stuck`, `completed`, `cancelled` or `undeclared`.
    pub state: String,
    /// Whether it has not finished.
    pub open: bool,
    /// Whether it has an anomaly.
    pub anomalous: bool,
    /// The time of its first event.
    pub started_at: Time,
    /// From its first event to its last.
    pub duration_ms: i64,
    /// From its first event until now.
    pub age_ms: i64,
    /// Its events, without duplicates and the records of operators' acts.
    pub event_count: u64,
    /// Its last event.
    pub last_event: String,
    /// The events of which one settles its most urgent step, or the step whose parts are counted.
    pub waiting_for: Vec<String>,
    /// The service that has to act: the one that the cause is about, else the owner of that step.
    pub service: Option<String>,
    /// Why it waits; null for the first moments of a wait. A flow that is not open has the cause `dead_letter` while it has one.
    pub cause: Option<String>,
}

/// The state of one saga for one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Saga {
    /// The service that it belongs to.
    pub service: String,
    /// The saga's name.
    pub saga: String,
    /// The key.
    pub key: String,
    /// The version of the stored form.
    pub version: i32,
    /// Whether the saga has ended.
    pub ended: bool,
    /// The state, as indented JSON.
    pub state: String,
}

/// A flow with one page of its timeline, and the cursors of the other pages.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct TimelinePage {
    /// How current it is.
    pub status: Status,
    /// As in a list.
    pub flow: FlowRow,
    /// The terminal events that it has.
    pub ended_with: Vec<String>,
    /// Why it has not finished: the deliveries and outbox rows that hold it up, or where it has stopped.
    pub why: Vec<Why>,
    /// The services that publish, consume or owe one of its events, in order of appearance.
    pub lanes: Vec<String>,
    /// The events of this page, in the order of the stream.
    pub events: Vec<Event>,
    /// Its open steps, most urgent first.
    pub expected: Vec<ExpectedStep>,
    /// Anomalies, as sentences.
    pub anomalies: Vec<String>,
    /// Whether it has events on other pages.
    pub truncated: bool,
    /// Whether personal values are masked for this caller.
    pub masked: bool,
    /// `closed`, `moving`, `resting`, `blocked` (it needs a person), `stalled` (nothing can move it) or `unknown`.
    pub verdict: String,
    /// All that it is known to wait for, the main wait first.
    pub waits: Vec<Wait>,
    /// Its ties to other flows.
    #[serde(flatten)]
    pub related: Related,
    /// The operators' acts that the page's events record.
    pub acts: Vec<RecordedAct>,
    /// Its open steps that have parts.
    pub parts: Vec<StepParts>,
    /// Whether it is so long that only the parts among its latest events are matched.
    pub has_unmatched_parts: bool,
    /// Its dead letters, whether or not a step waits for them.
    pub failed: Vec<FailedDelivery>,
    /// The deliveries of the page's events that are parked behind an earlier one of their key.
    pub blocked: Vec<BlockedDelivery>,
    /// The redrives of the page's events, as far as the services remember them.
    pub redrives: Vec<LetterAct>,
    /// The deliveries of the page's events that are discarded.
    pub discards: Vec<LetterAct>,
    /// The services that consume the page's events and did not answer. Their redrives and discards are those that they last
    /// reported to this process.
    pub unanswered: Vec<String>,
    /// The services that consume its events and did not list their dead letters.
    pub uncounted: Vec<String>,
    /// The saga states that the page's events have touched, as the running services report them now.
    pub sagas: Vec<Saga>,
    /// The `cursor` of the page before this one.
    pub previous_cursor: Option<String>,
    /// The `cursor` of the page after this one.
    pub next_cursor: Option<String>,
    /// The `cursor` of the page with the latest events, unless that is this one.
    pub last_cursor: Option<String>,
}

/// One thing that a flow waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Wait {
    /// `scheduled`, `join`, `undo`, `request`, `linked`, or a cause as in `why`.
    pub cause: String,
    /// The service that it is about.
    pub service: String,
    /// The events of which one would end the wait, as far as they are known.
    pub expect: Vec<String>,
    /// The wait as `meshctl flows show` words it.
    pub text: String,
    /// Further lines about it.
    pub notes: Vec<String>,
    /// When the first scheduled event is due.
    pub due_at: Option<Time>,
    /// The routes that could send the request.
    pub routes: Vec<String>,
    /// Its position in `why`, if it is about a delivery or an outbox.
    pub why: Option<usize>,
}

/// Why a step is open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Why {
    /// The service that owes the step, or an earlier one whose failed delivery holds it up.
    pub service: String,
    /// The events of which one settles it.
    pub expect: Vec<String>,
    /// `not_published`, `not_reached`, `subscriber_down`, `retrying`, `parked_behind`, `dead_letter`, `nothing_emitted`,
    /// `no_subscriber`, `paused` or `unknown`.
    pub cause: String,
    /// The cause as `meshctl flows show` words it.
    pub text: String,
    /// The subscriber that it is about.
    pub subscriber: Option<String>,
    /// The last error.
    pub error: Option<String>,
    /// Whether it is about a dead letter that an operator has discarded.
    pub discarded: bool,
    /// Whether the flow stays blocked until an operator acts.
    pub needs_operator: bool,
}

/// An event of a flow.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct Event {
    /// Its id.
    pub id: Uuid,
    /// `<domain>.<event>`.
    pub event: String,
    /// The name for display, such as `OrderCreated`.
    pub name: String,
    /// `<domain>.<event>.v<major>`. Of a dual-published event it is the oldest version, as are the summary, headers and body.
    pub event_type: String,
    /// The service that published it.
    pub service: String,
    /// The subscriber, endpoint or timer that published it.
    pub handler: String,
    /// Its key.
    pub key: String,
    /// When it happened.
    pub time: Time,
    /// Since the first event of the flow. Clocks of different services can make it negative.
    pub offset_ms: i64,
    /// Its stream sequence.
    pub stream_sequence: u64,
    /// When the stream stored it.
    pub stored_at: Time,
    /// The `id` of the flow's event that caused it, which may be on another page.
    pub caused_by: Option<Uuid>,
    /// The length of its chain of causes.
    pub depth: usize,
    /// Whether it is a failure or a compensation.
    pub setback: bool,
    /// The body in a few words.
    pub summary: String,
    /// Its headers.
    pub headers: Vec<Header>,
    /// Its body: indented when it is JSON.
    pub body: String,
    /// Further copies of it in the stream.
    pub duplicates: usize,
    /// Its deliveries to the running subscribers.
    pub deliveries: Vec<Delivery>,
}

/// The outcome of one event at one subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Delivery {
    /// The subscriber's service.
    pub service: String,
    /// The subscriber.
    pub subscriber: String,
    /// `handled`, `no_effect`, `retrying`, `parked`, `dead` or `discarded`.
    pub state: String,
    /// Attempts that failed.
    pub failed_attempts: u32,
    /// The reason for the state, as a code.
    pub reason: Option<String>,
    /// The last error.
    pub error: Option<String>,
}

/// An open step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct ExpectedStep {
    /// The service that owes it.
    pub service: String,
    /// The events of which one settles it.
    pub expect: Vec<String>,
    /// The events that opened it.
    pub because_of: Vec<String>,
    /// Until it is due; negative when it is late.
    pub due_in_ms: i64,
}

/// The flows that an id or a key belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Lookup {
    /// How current it is.
    pub status: Status,
    /// At most 20, the best first.
    pub matches: Vec<Match>,
}

/// A result of a look-up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Match {
    /// `flow`, `event` or `key`: what the query is to this flow.
    pub matched: String,
    /// The flow.
    pub flow: FlowRow,
}
