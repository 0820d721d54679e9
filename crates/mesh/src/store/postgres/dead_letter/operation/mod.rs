//! What operators had done: written down before the first member is touched, idempotent by its id, observable while it
//! runs.

pub(crate) mod lease;
pub(crate) mod status;
pub(crate) mod submit;

use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use uuid::Uuid;

use crate::store::operation::TOKEN_SECONDS;

pub(super) use lease::{Leased, Next};
pub(crate) use status::{Listed, Progress, Trouble};
pub(crate) use submit::stop;

/// What is done to the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    /// Run the handlers of dead letters again.
    Redrive,
    /// Give dead letters up for good.
    Discard,
    /// Put rows of the outbox that were given up back into it.
    Retry,
}

impl Action {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Redrive => "redrive",
            Self::Discard => "discard",
            Self::Retry => "retry",
        }
    }
}

/// What is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Order {
    /// Of a preview of the same action.
    pub(crate) token: Uuid,
    /// Chosen by whoever asks: asking again with the same is asking once.
    pub(crate) operation_id: Uuid,
    /// Why.
    pub(crate) reason: String,
    /// Who.
    pub(crate) who: String,
    /// Members per second, 20 when absent.
    pub(crate) rate_per_second: Option<u16>,
}

/// Remembers a set; the members are in the order of the work. Forgets the sets of tokens that have expired.
pub(crate) async fn insert_preview(
    pool: &PgPool,
    action: Action,
    members: &[i64],
    digest: &[u8],
) -> sqlx::Result<Uuid> {
    sqlx::query_scalar!(
        r#"
        with forgotten as (
            delete from mesh.operation_preview where expires_at < clock_timestamp() - interval '1 hour'
        )
        insert into mesh.operation_preview (token, action, members, digest, expires_at)
        values (gen_random_uuid(), $1, $2, $3, clock_timestamp() + make_interval(secs => $4))
        returning token
        "#,
        action.as_str(),
        members,
        digest,
        f64::from(TOKEN_SECONDS),
    )
    .fetch_one(pool)
    .await
}
