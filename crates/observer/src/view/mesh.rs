//! The mesh as a whole: overview, services and graph.

use serde::Serialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Pause, Status, Time};

/// The flows in one state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct StateCount {
    /// The state.
    pub state: String,
    /// How many.
    pub count: u64,
}

/// The flows of one kind in one state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct KindCount {
    /// The kind; null for undeclared flows.
    pub kind: Option<String>,
    /// The state.
    pub state: String,
    /// How many.
    pub count: u64,
}

/// The late and stuck flows with one cause at one service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct CauseCount {
    /// The cause.
    pub cause: String,
    /// The service that has to act.
    pub service: Option<String>,
    /// How many.
    pub count: u64,
}

/// One minute of activity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Minute {
    /// Its start.
    pub at: Time,
    /// Events stored.
    pub events: u64,
    /// Flows started.
    pub started: u64,
    /// Flows completed.
    pub completed: u64,
    /// Flows cancelled.
    pub cancelled: u64,
    /// The time that those took.
    pub latency: Option<Latency>,
}

/// Percentiles of the time from a flow's first event to its last, rounded up by at most a fifth.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
pub struct Latency {
    /// The median.
    pub p50_ms: u64,
    /// The 95th percentile.
    pub p95_ms: u64,
    /// The 99th percentile.
    pub p99_ms: u64,
}

/// The services.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct Services {
    /// How current the read model is.
    pub status: Status,
    /// Those that are declared or send heartbeats, by name.
    pub services: Vec<Service>,
}

/// A service, as its heartbeats describe it. A number that is not known is null.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct Service {
    /// Its name.
    pub name: String,
    /// `up`, `degraded` (an instance has a problem), `down` (no sign of life) or `unknown` (no heartbeat arrives, but it
    /// may be busy; NATS is down, or the observer has just started).
    pub health: String,
    /// Events that have not been delivered to it yet.
    pub lag: Option<u64>,
    /// Events in its outbox.
    pub outbox_depth: Option<u64>,
    /// The age of the oldest of them.
    pub outbox_oldest_seconds: Option<f64>,
    /// Its dead deliveries, and the parked ones that need a person.
    pub dead_letters: u64,
    /// Its subscribers that are paused or being rebuilt; null if it has not answered, and in the graph.
    pub paused: Option<u64>,
    /// Its running processes.
    pub instances: Vec<Instance>,
    /// Its subscribers.
    pub subscribers: Vec<Subscriber>,
}

/// A process of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Instance {
    /// Changes with each start.
    pub id: Uuid,
    /// Its build.
    pub build: String,
    /// When it started.
    pub started_at: Option<Time>,
    /// The age of its last heartbeat.
    pub seen_ms_ago: u64,
    /// Keys that it is handling.
    pub in_flight: u64,
    /// Its clock minus the broker's.
    pub clock_offset_ms: Option<i64>,
    /// Why it cannot reach its database or NATS, or cannot publish.
    pub problems: Vec<String>,
}

/// A subscriber of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct Subscriber {
    /// Its name.
    pub name: String,
    /// The event that it subscribes to, if it is declared.
    pub event: Option<String>,
    /// Deliveries that wait for a retry.
    pub retrying: u64,
    /// Parked deliveries.
    pub parked: u64,
    /// Dead deliveries.
    pub dead: u64,
    /// Why it gets no deliveries.
    pub pause: Option<Pause>,
}

/// The graph of publishers and subscribers.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct Graph {
    /// How current the rates are.
    pub status: Status,
    /// The services.
    pub services: Vec<Service>,
    /// The declared events.
    pub events: Vec<GraphEvent>,
    /// One for each subscriber.
    pub edges: Vec<GraphEdge>,
    /// The findings of `meshctl check`.
    pub findings: Vec<Finding>,
}

/// A declared event.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct GraphEvent {
    /// `<domain>.<event>`.
    pub event: String,
    /// The name for display.
    pub name: String,
    /// The service that publishes it.
    pub service: String,
    /// Its roles in flows: `entry`, `note`, `effect`, `failure`, `undo`, `end`.
    pub roles: Vec<String>,
    /// Its rate over the last five minutes.
    pub per_minute: f64,
}

/// An event on its way to a subscriber.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct GraphEdge {
    /// The publishing service.
    pub from: String,
    /// `<domain>.<event>`.
    pub event: String,
    /// The event's name for display.
    pub name: String,
    /// The subscribing service.
    pub to: String,
    /// The subscriber.
    pub subscriber: String,
    /// The events that the subscriber may publish.
    pub emits: Vec<String>,
    /// The event's rate over the last five minutes.
    pub per_minute: f64,
    /// Deliveries that wait for a retry.
    pub retrying: u64,
    /// The subscriber's dead letters.
    pub dead_letters: u64,
}

/// A defect of the declared graph.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Finding {
    /// The rule that found it.
    pub rule: String,
    /// `error` or `warning`.
    pub severity: String,
    /// The event, subscriber or flow that it is about.
    pub subject: String,
    /// A description of the defect.
    pub detail: String,
}

/// The overview, and what the flows that are on time wait for.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Overview {
    /// How current it is.
    pub status: Status,
    /// All flows.
    pub total: u64,
    /// Flows by state; every state is listed.
    pub states: Vec<StateCount>,
    /// Flows by kind and state.
    pub kinds: Vec<KindCount>,
    /// Late and stuck flows by cause, the largest group first.
    pub causes: Vec<CauseCount>,
    /// The last 60 minutes, oldest first. The last one is not over.
    pub minutes: Vec<Minute>,
    /// The time to the terminal event over those minutes.
    pub latency: Option<Latency>,
    /// The dead letters of the running services.
    pub dead_letters: u64,
    /// The services.
    pub services: Vec<Service>,
    /// The open flows that are neither late nor stuck, by their main wait, most frequent first.
    pub waiting: Vec<CauseCount>,
}
