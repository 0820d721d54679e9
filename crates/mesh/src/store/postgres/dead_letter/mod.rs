//! Dead and parked deliveries: stored with their bytes, listed, redriven and discarded.
//!
//! A delivery is dead-lettered in a separate transaction, since a failed statement has aborted the handler's. A redrive removes
//! the dead letter and its inbox row in the handler's transaction, so an interruption leaves it dead-lettered. A discarded dead
//! letter stays in the table, but no longer blocks its key.

pub(crate) mod claim;
pub(crate) mod counts;
mod due;
mod follow;
pub(super) mod held_order;
mod jobs;
pub(crate) mod operation;
pub(crate) mod preview;
pub(super) mod queue;
pub(crate) mod read;
pub(super) mod record;
pub(crate) mod redrive;
mod release;
mod rerun;
pub(super) mod unread;

use envelope::RawMessage;
use sqlx::PgExecutor;

use crate::delivery::content::Content;
use crate::delivery::dead_letter::DeadLetter;

pub(crate) use claim::Letter;

pub(crate) use operation::submit;
pub(crate) use preview::insert_preview;
pub(crate) use redrive::Redriver;

/// Dead-letters a delivery and claims it in the inbox with one statement, so that it is never both settled and dead-lettered.
/// Its attempt history moves to the dead letter. Returns false if it was already settled or dead-lettered, possibly by a
/// concurrent transaction.
pub(crate) async fn insert(executor: impl PgExecutor<'_>, letter: &DeadLetter<'_>) -> sqlx::Result<bool> {
    let headers = header_list(letter.raw)?;
    let inserted = sqlx::query!(
        r#"
        with claimed as (
            insert into mesh.inbox (event_id, subscriber, no_effect, content) values ($2, $1, 'dead_letter', $17)
            on conflict do nothing
            returning event_id
        ), attempted as (
            delete from mesh.delivery_attempt where event_id = $2 and subscriber = $1 returning history
        )
        insert into mesh.dead_letter
            (subscriber, event_id, event_type, partition_key, correlation_id, state, reason, detail, attempts, history,
             behind_event, subject, headers, payload, stream_sequence, build, retry_at, retry_delay, is_queued, tenant,
             holds_key)
        select $1, event_id, $3, $4, $5, $6, $7, $8,
               -- An execution that was counted and did not begin is not in the history.
               greatest($9, (select max((entry ->> 'attempt')::integer)
                             from attempted, jsonb_array_elements(history) entry)),
               coalesce((select history from attempted), '[]'),
               $10, $11, $12, $13, $14, $15, clock_timestamp() + make_interval(secs => $16), $16, $18, $19, $20
        from claimed
        -- A letter may outlive its row in the inbox.
        on conflict (event_id, subscriber) do nothing
        "#,
        letter.subscriber,
        letter.event_id,
        text(letter.event_type),
        text(letter.key).chars().take(KEY_CHARS_MAX).collect::<String>(),
        letter.correlation_id,
        letter.state.as_str(),
        letter.reason,
        text(letter.detail),
        i32::try_from(letter.attempts).unwrap_or(i32::MAX),
        letter.behind,
        text(&letter.raw.subject),
        headers,
        letter.raw.body,
        i64::try_from(letter.stream_sequence).unwrap_or(i64::MAX),
        letter.build,
        letter.retry_after.map(|after| after.as_secs_f64()),
        Content::of(letter.raw, letter.key).0,
        letter.is_queued,
        letter.tenant,
        letter.holds_key,
    )
    .execute(executor)
    .await?;
    Ok(inserted.rows_affected() == 1)
}

fn header_list(raw: &RawMessage) -> sqlx::Result<String> {
    serde_json::to_string(&raw.headers).map_err(|error| sqlx::Error::Encode(error.into()))
}

/// The key is indexed, and a message that breaks the contract may have one that is too long for an index entry.
const KEY_CHARS_MAX: usize = 256;

/// PostgreSQL text holds no NUL. The header list is JSON, where it is escaped, and the body is bytes: both stay exact.
fn text(value: &str) -> String {
    value.replace('\0', "\u{fffd}")
}
