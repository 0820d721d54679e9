//! The outside call of a delivery: counted before it is made, and not made again once its result is stored.

use anyhow::anyhow;
use envelope::ids;
use sqlx::PgPool;
use uuid::Uuid;

use super::SqlInbox;
use crate::delivery::Incoming;
use crate::delivery::registry::PreparedCall;
use crate::handler::call::Call;
use crate::handler::failure::Failure;
use crate::handler::tx::Worker;

/// Frozen: another label would give a call that is being retried another idempotency key.
const KEY_LABEL: &str = "mesh.call";

/// The delivery that a call is for.
pub(super) struct Delivery<'a> {
    pub(super) subscriber: &'static str,
    pub(super) incoming: &'a Incoming,
    /// It is a dead letter that runs again, and so already has a row in the inbox.
    pub(super) is_letter: bool,
}

/// The outcome of the call.
pub(super) enum Called {
    /// The call has its result, or needs none because the transaction will not get the claim.
    Done,
    /// This was the first attempt, and another process has begun a second, whose result counts.
    Overtaken,
}

/// A row of `mesh.call`.
struct Counted {
    attempts: i32,
    result: Option<String>,
}

/// Gives `call` its result, making it if necessary.
pub(super) async fn make(
    inbox: &SqlInbox,
    delivery: Delivery<'_>,
    call: &mut dyn PreparedCall,
) -> Result<Called, Failure> {
    let (pool, event_id, subscriber) = (&inbox.pool, delivery.incoming.id(), delivery.subscriber);
    // A rolled-back database may have lost the count of a call that was made.
    let is_recovery = inbox.database.worker == Worker::Recovery;
    let first = if is_recovery { 2 } else { 1 };
    let Some(Counted { attempts, result }) = count(pool, &delivery, first).await? else { return Ok(Called::Done) };
    let attempt = Call { key: key(inbox, event_id, subscriber), attempt: attempts.unsigned_abs(), pool: pool.clone() };
    let result =
        if inbox.is_replaying && call.is_sandboxed() { Some(call.call(attempt.clone()).await?) } else { result };
    if let Some(result) = result {
        call.answer(result);
        return Ok(Called::Done);
    }
    if inbox.is_replaying {
        return Err(captured_failure(pool, event_id, subscriber).await?);
    }
    if !is_recovery && !inbox.context.history.is_verified() {
        return Err(inbox.context.history.standing().refusal().into());
    }
    let made = call.call(attempt).await;
    if let Err(rejection @ Failure::Reject(_)) = &made {
        store_rejection(pool, event_id, subscriber, &rejection.to_string()).await?;
    }
    let Some(stored) = store(pool, event_id, subscriber, attempts, &made?).await? else { return Ok(Called::Overtaken) };
    call.answer(stored);
    Ok(Called::Done)
}

/// The idempotency key of a delivery.
pub(super) fn key(inbox: &SqlInbox, event_id: Uuid, subscriber: &str) -> Uuid {
    ids::derive_named(event_id, &format!("{}/{subscriber}", inbox.context.name), KEY_LABEL)
}

/// Counts an attempt unless there is a result. None for a delivery that is settled, or has to wait behind a dead letter.
async fn count(pool: &PgPool, delivery: &Delivery<'_>, first: i32) -> sqlx::Result<Option<Counted>> {
    sqlx::query_as!(
        Counted,
        r#"
        insert into mesh.call as c (event_id, subscriber, attempts)
        select $1, $2, $5
        where not exists (select from mesh.inbox where event_id = $1 and subscriber = $2
                                                   and not ($4 and no_effect is not distinct from 'dead_letter'))
          and ($4 or not exists (select from mesh.blocked($2, $3, $1)))
        on conflict (event_id, subscriber)
            do update set attempts = c.attempts + (c.result is null)::integer, called_at = now()
        returning attempts, result
        "#,
        delivery.incoming.id(),
        delivery.subscriber,
        delivery.incoming.key(),
        delivery.is_letter,
        first,
    )
    .fetch_optional(pool)
    .await
}

/// Returns the result that counts, which is the first one stored. A first attempt may have decided not to call, so its result
/// is void once a second one has begun.
async fn store(
    pool: &PgPool,
    event_id: Uuid,
    subscriber: &str,
    attempt: i32,
    result: &str,
) -> sqlx::Result<Option<String>> {
    sqlx::query_scalar!(
        r#"
        update mesh.call set result = coalesce(result, $4), rejection = null
        where event_id = $1 and subscriber = $2 and ($3 > 1 or attempts = 1 or result is not null)
        returning result as "result!"
        "#,
        event_id,
        subscriber,
        attempt,
        result,
    )
    .fetch_optional(pool)
    .await
}

async fn store_rejection(pool: &PgPool, event_id: Uuid, subscriber: &str, error: &str) -> sqlx::Result<()> {
    // PostgreSQL text holds no NUL.
    let error = error.replace('\0', "\u{fffd}");
    sqlx::query!(
        "update mesh.call set rejection = $3 where event_id = $1 and subscriber = $2",
        event_id,
        subscriber,
        error
    )
    .execute(pool)
    .await?;
    Ok(())
}

/// How a call without a captured result ends in a replay: as it did in production.
async fn captured_failure(pool: &PgPool, event_id: Uuid, subscriber: &str) -> sqlx::Result<Failure> {
    let rejection = sqlx::query_scalar!(
        "select rejection from mesh.call where event_id = $1 and subscriber = $2",
        event_id,
        subscriber
    );
    Ok(match rejection.fetch_one(pool).await? {
        Some(error) => Failure::Reject(anyhow!(error)),
        None => Failure::Retry(anyhow!(replay::protocol::NO_CALL_RESULT)),
    })
}
