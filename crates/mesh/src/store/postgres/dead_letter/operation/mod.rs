//! What operators had done: written down before the first member is touched, idempotent by its id, observable while it
//! runs.

pub(crate) mod lease;
pub(crate) mod status;
pub(crate) mod submit;

use control::operation::{Action, Overview, Progress, TOKEN_SECONDS, Trouble};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use uuid::Uuid;

pub(super) use lease::{Leased, Next};
pub(crate) use status::{latest, progress};
pub(crate) use submit::{stop, submit};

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
