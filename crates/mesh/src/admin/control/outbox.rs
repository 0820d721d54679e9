//! The outbox as an operator asks for it: how much waits, for how long, behind what, and who publishes.

use serde::Serialize;
use sqlx::PgPool;
use uuid::Uuid;

use super::request::Refused;
use crate::outbox::{retry, why};
use crate::store::operation::TOKEN_SECONDS;
use crate::store::postgres::dead_letter::{Action, insert_preview};

/// The answer of `mesh.ctl.<service>.outbox`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Outbox {
    /// Facts that wait; an estimate from about 100,000 on.
    pub(crate) pending: u64,
    /// Age of the oldest of them, 0 when none waits.
    pub(crate) oldest_pending_seconds: f64,
    /// Facts that the relay gave up.
    pub(crate) failed: u64,
    /// Facts that the stream acknowledged within the last hour; null when counting them would take too long.
    pub(crate) sent_last_hour: Option<i64>,
    /// The 16 bucket groups and who publishes them.
    pub(crate) groups: Vec<Group>,
    /// Keys whose next fact failed at least once and is tried again.
    pub(crate) backing_off: Vec<BackingOff>,
    /// Facts that were given up; later facts of their keys wait behind them.
    pub(crate) dead: Vec<Dead>,
}

/// One bucket group.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Group {
    pub(crate) bucket_group: i16,
    /// The instance that publishes it; null when nobody does.
    pub(crate) owner: Option<Uuid>,
    /// How that instance calls itself.
    pub(crate) label: Option<String>,
    /// Grows with every change of hands.
    pub(crate) epoch: i64,
    /// By the clock of the database; negative when the lease has run out.
    pub(crate) expires_in_seconds: Option<f64>,
    /// Age of the group's oldest fact; null when none waits.
    pub(crate) oldest_pending_seconds: Option<f64>,
}

/// A key whose next fact failed.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct BackingOff {
    pub(crate) key: String,
    pub(crate) event_id: Uuid,
    pub(crate) attempts: i32,
    pub(crate) last_error: Option<String>,
    pub(crate) waiting_seconds: f64,
}

/// A fact that was given up.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Dead {
    pub(crate) key: String,
    pub(crate) event_id: Uuid,
    pub(crate) event_type: String,
    pub(crate) attempts: i32,
    pub(crate) error: String,
    pub(crate) dead_for_seconds: f64,
}

/// What a retry would put back.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct RetryPreview {
    action: Action,
    /// Good for this set for the time given; null when there is nothing to do.
    token: Option<Uuid>,
    valid_seconds: u32,
    /// The size of the set.
    eligible: usize,
    /// Of the set: not asked for, but before a row that was, in its key.
    included: usize,
    /// More rows agree with what was asked for than one retry takes.
    more: bool,
}

/// Finds what a retry would put back, and remembers the set under a token.
pub(super) async fn preview(pool: &PgPool, filter: retry::Filter) -> Result<RetryPreview, Refused> {
    let dead = retry::find(pool, &filter).await?;
    let token = match dead.members.as_slice() {
        [] => None,
        members => Some(insert_preview(pool, Action::Retry, members, &dead.digest).await?),
    };
    Ok(RetryPreview {
        action: Action::Retry,
        token,
        valid_seconds: TOKEN_SECONDS,
        eligible: dead.members.len(),
        included: dead.included,
        more: dead.more,
    })
}

/// Where facts are and what holds them up.
pub(super) async fn why(pool: &PgPool, question: why::Question) -> Result<why::Explanation, Refused> {
    if question.event_id.is_none() && question.key.is_none() {
        return Err(Refused::Bad("`event_id` or `key` says what to look for".to_owned()));
    }
    Ok(why::explain(pool, &question).await?)
}
