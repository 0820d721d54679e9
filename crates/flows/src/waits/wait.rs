//! One thing that a flow waits for.

use envelope::{Timestamp, ids};
use serde::Serialize;
use uuid::Uuid;

use crate::diagnosis::{Cause, Diagnosis, Examined};

/// One thing that a flow waits for. In JSON each has a `cause`, which is its [code](Wait::code), and a `service`.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "cause", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Wait {
    /// Events of one name that are scheduled.
    Scheduled {
        /// The service that publishes them.
        service: String,
        /// Their name, `<domain>.<event>`.
        expect: Vec<String>,
        /// When the first is due.
        due_at: Timestamp,
        /// Until then, in milliseconds; negative when that has passed.
        due_in_ms: i64,
        /// How many there are.
        count: usize,
        /// Whether they can only make the flow give up.
        is_last_deadline: bool,
    },
    /// The open parts of a join in a saga's state.
    Join {
        /// The saga's service.
        service: String,
        /// The saga's name.
        saga: String,
        /// The key of the state.
        key: String,
        /// The first few parts without an answer.
        open: Vec<String>,
        /// The number of parts that have answered.
        answered: usize,
        /// The number of all parts.
        total: usize,
    },
    /// The undo of an effect, after a failure.
    Undo {
        /// The service that publishes the undo.
        service: String,
        /// The undo, `<domain>.<event>`.
        expect: Vec<String>,
        /// The effect, `<domain>.<event>`.
        effect: String,
        /// The keys of the effects that are not undone, if the flow has them for its parts.
        keys: Vec<String>,
    },
    /// A request from outside, such as a webhook or an approval.
    Request {
        /// The service of the first route, or else of the event at which the flow rests.
        service: String,
        /// The events that the routes could publish, `<domain>.<event>`.
        expect: Vec<String>,
        /// The events at which the flow rests. Empty if the wait follows from a step or from the catalogue.
        rests_at: Vec<String>,
        /// The routes that could send it.
        routes: Vec<Route>,
        /// The handlers that have published nothing, where that may matter.
        silent: Vec<Silent>,
    },
    /// Flows that this one has started, and that are not known to have finished.
    Linked {
        /// The service that has started them.
        service: String,
        /// Their keys.
        keys: Vec<String>,
    },
    /// A delivery, or an event in an outbox; also one of which nothing is known.
    #[serde(untagged)]
    Delivery(Diagnosis),
    /// Nothing: the flow does not rest, and nothing is under way.
    #[serde(untagged)]
    Stalled {
        /// The most likely place where it has stopped.
        #[serde(flatten)]
        diagnosis: Diagnosis,
        /// The handlers that have published nothing, that one first.
        silent: Vec<Silent>,
        /// The deadlines, requests and offered events that could still move it, in words.
        could_move: Vec<String>,
    },
}

/// An operation or a timer that publishes without having consumed an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Route {
    /// Its service.
    pub service: String,
    /// Its name.
    pub action: String,
    /// Its method and path, if they are known.
    pub route: Option<String>,
    /// The awaited events that it can publish, `<domain>.<event>`.
    pub events: Vec<String>,
}

/// A delivery that is settled and has published nothing. That is often right, as for an answer that a join has counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Silent {
    /// The service.
    pub service: String,
    /// The subscriber.
    pub subscriber: String,
    /// The event, `<domain>.<event>`.
    pub event: String,
    /// The event's key, unless it is the flow's own.
    pub key: Option<String>,
    /// The reason that the subscriber gave, or `discarded`.
    pub reason: Option<String>,
}

impl Silent {
    pub(super) fn of(Examined { delivery, cause, .. }: &Examined<'_>, flow_id: Uuid) -> Self {
        let key = &delivery.event.key;
        Self {
            service: delivery.service.to_owned(),
            subscriber: delivery.reaction.subscriber.clone(),
            event: delivery.event.qualified_name().to_owned(),
            key: (!ids::is_flow_of(flow_id, key)).then(|| key.clone()),
            reason: match cause {
                Cause::NothingEmitted { reason, .. } => reason.clone(),
                Cause::DeadLetter { state, .. } => Some(state.clone()),
                _ => None,
            },
        }
    }
}

impl Wait {
    /// Every value of [`Wait::code`].
    pub fn codes() -> Vec<&'static str> {
        [Cause::CODES, &["scheduled", "join", "undo", "request", "linked"]].concat()
    }

    /// Its name in JSON, filters and metrics.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Scheduled { .. } => "scheduled",
            Self::Join { .. } => "join",
            Self::Undo { .. } => "undo",
            Self::Request { .. } => "request",
            Self::Linked { .. } => "linked",
            Self::Delivery(diagnosis) | Self::Stalled { diagnosis, .. } => diagnosis.cause.code(),
        }
    }

    /// The service that it is about.
    pub fn service(&self) -> &str {
        match self {
            Self::Scheduled { service, .. }
            | Self::Join { service, .. }
            | Self::Undo { service, .. }
            | Self::Request { service, .. }
            | Self::Linked { service, .. } => service,
            Self::Delivery(diagnosis) | Self::Stalled { diagnosis, .. } => &diagnosis.service,
        }
    }

    /// The events of which one would end the wait, `<domain>.<event>`, as far as they are known.
    pub fn expect(&self) -> &[String] {
        match self {
            Self::Scheduled { expect, .. } | Self::Undo { expect, .. } | Self::Request { expect, .. } => expect,
            Self::Join { .. } | Self::Linked { .. } => &[],
            Self::Delivery(diagnosis) | Self::Stalled { diagnosis, .. } => &diagnosis.expect,
        }
    }

    /// The state of the delivery or the outbox row that it is about.
    pub fn diagnosis(&self) -> Option<&Diagnosis> {
        match self {
            Self::Delivery(diagnosis) | Self::Stalled { diagnosis, .. } => Some(diagnosis),
            _ => None,
        }
    }

    /// The text that the like waits of different flows share.
    pub fn signature(&self) -> String {
        match self {
            Self::Delivery(diagnosis) | Self::Stalled { diagnosis, .. } => diagnosis.cause.signature(),
            Self::Join { saga, .. } => format!("join {saga}"),
            Self::Request { rests_at, .. } => format!("request {}", rests_at.join(",")),
            _ => format!("{} {}", self.code(), self.expect().join(",")),
        }
    }
}
