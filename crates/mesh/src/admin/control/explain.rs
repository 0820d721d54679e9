//! How facts got on with the subscribers of the service, and what of some keys has not been published: what a tool needs to
//! say why a flow does not go on.

use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use uuid::Uuid;

use super::request::Refused;
use crate::outbox::report::unpublished;
use crate::store::postgres::explain::deliveries;

/// Facts and keys in one question.
const ASKED_MAX: usize = 500;

/// The body of `mesh.ctl.<service>.explain`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Question {
    /// Facts that the service may have heard.
    #[serde(default)]
    pub(super) events: Vec<Uuid>,
    /// Keys about which it may have something to say.
    #[serde(default)]
    keys: Vec<String>,
}

/// The answer.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Explained {
    /// Every delivery of a fact that anything is known about. One that is not here was not begun.
    pub(super) deliveries: Vec<Delivered>,
    /// What is committed about the keys and not in the stream.
    pub(super) unpublished: Vec<Unpublished>,
}

/// One fact and one subscriber.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Delivered {
    pub(crate) event_id: Uuid,
    pub(crate) subscriber: String,
    /// `handled`, `no_effect`, `retrying`, `parked`, `dead`, `discarded`.
    pub(crate) state: String,
    /// Why, as a code; nothing for `handled` and `retrying`.
    pub(crate) reason: Option<String>,
    /// The last failure.
    pub(crate) error: Option<String>,
    /// Executions that were made and did not settle it.
    pub(crate) attempts: Option<i32>,
    /// The kept fact that it queues up behind.
    pub(crate) behind: Option<Uuid>,
}

/// A fact in the outbox.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Unpublished {
    pub(crate) event_id: Uuid,
    pub(crate) event_type: String,
    pub(crate) key: String,
    /// Whether the relay gave it up.
    pub(crate) dead: bool,
    pub(crate) attempts: i32,
    pub(crate) error: Option<String>,
    pub(crate) waiting_seconds: f64,
}

impl Question {
    /// The question, unless it is too much.
    pub(super) fn bounded(self) -> Result<Self, Refused> {
        if self.events.len() + self.keys.len() > ASKED_MAX {
            return Err(Refused::Bad(format!("at most {ASKED_MAX} facts and keys in one question")));
        }
        Ok(self)
    }
}

/// Answers a question.
pub(super) async fn look(pool: &PgPool, question: Question) -> Result<Explained, Refused> {
    let Question { events, keys } = question.bounded()?;
    Ok(Explained { deliveries: deliveries(pool, &events).await?, unpublished: unpublished(pool, &keys).await? })
}
