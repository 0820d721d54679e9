//! The outside call of a delivery: counted before it is made, and not made again once its result is stored.

use anyhow::anyhow;
use envelope::ids;
use sqlx::PgPool;
use uuid::Uuid;

use super::{SqlInbox, give_up};
use crate::delivery::Incoming;
use crate::delivery::give_up::Limits;
use crate::delivery::registry::PreparedCall;
use crate::handler::call::{Call, GaveUp};
use crate::handler::failure::Failure;
use crate::handler::tx::Worker;

/// Frozen: another label would give a call that is being retried another idempotency key.
const KEY_LABEL: &str = "mesh.call";

/// The delivery that a call is for.
pub(super) struct Delivery<'a> {
    pub(super) subscriber: &'static str,
    pub(super) incoming: &'a Incoming,
    /// The number of the delivery's attempt. Unlike that of the call, it leaves out the calls that asked for a delay.
    pub(super) attempt: u32,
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
    let pool = &inbox.pool;
    let event_id = delivery.incoming.id();
    let subscriber = delivery.subscriber;
    if !call.is_sandboxed() {
        check_allowed(inbox, subscriber)?;
    }
    // A rolled-back database may have lost the count of a call that was made.
    let is_recovery = inbox.database.worker == Worker::Recovery;
    let first = if is_recovery { 2 } else { 1 };
    let Some(Counted { attempts, result }) = count(pool, &delivery, first).await? else { return Ok(Called::Done) };
    let key = key(inbox, event_id, subscriber);
    let attempt = Call { key, attempt: attempts.unsigned_abs(), pool: pool.clone() };
    let result =
        if inbox.is_replaying && call.is_sandboxed() { Some(call.call(attempt.clone()).await?) } else { result };
    if let Some(result) = result {
        conclude(call, key, result);
        return Ok(Called::Done);
    }
    let limited = give_up::Attempt {
        pool,
        incoming: delivery.incoming,
        subscriber,
        number: delivery.attempt,
        limits: limits(inbox, call),
    };
    let made = if inbox.is_replaying {
        let hint = if limited.limits.is_some() { capture::give_up::POSSIBLE } else { "" };
        let captured = captured(pool, &delivery).await?;
        captured.ok_or_else(|| anyhow!("{}{hint}", capture::protocol::NO_CALL_RESULT))?
    } else if !is_recovery && !inbox.context.history.is_verified() {
        return Err(inbox.context.history.standing().refusal().into());
    } else if attempts > 1
        && let Some(result) = limited.overdue_result().await?
    {
        Ok(result)
    } else {
        let made = call.call(attempt).await;
        if let Err(failure @ (Failure::Retry(_) | Failure::Reject(_))) = &made {
            store_failure(pool, &delivery, failure).await?;
        }
        made
    };
    let result = match made {
        Ok(result) => result,
        Err(failure) => limited.failed(failure).await?,
    };
    let Some(stored) = store(pool, event_id, subscriber, attempts, &result).await? else {
        return Ok(Called::Overtaken);
    };
    conclude(call, key, stored);
    Ok(Called::Done)
}

/// Rejects a call that `explore` may not make for its demo requests. The dead letter tells it which one they have reached.
pub(crate) fn check_allowed(inbox: &SqlInbox, subscriber: &str) -> Result<(), Failure> {
    let Some(allowed) = &inbox.context.real_calls else { return Ok(()) };
    if allowed.split(',').any(|call| call.split_once('/') == Some((inbox.context.name, subscriber))) {
        return Ok(());
    }
    Err(Failure::Reject(anyhow!(capture::protocol::CALL_NOT_ALLOWED)))
}

/// The limits at which the call gives up. A recovery repeats decisions and makes none, and in a replay no time passes.
fn limits(inbox: &SqlInbox, call: &dyn PreparedCall) -> Option<Limits> {
    let limits = call.limits().filter(|_| inbox.database.worker != Worker::Recovery)?;
    Some(if inbox.is_replaying { Limits { time: None, ..limits } } else { limits })
}

/// Tells the handler how its call has ended.
fn conclude(call: &mut dyn PreparedCall, key: Uuid, stored: String) {
    match capture::give_up::error_in(&stored) {
        Some(error) => call.give_up(GaveUp { key, error }),
        None => call.answer(stored),
    }
}

/// The idempotency key of a delivery.
pub(crate) fn key(inbox: &SqlInbox, event_id: Uuid, subscriber: &str) -> Uuid {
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
        update mesh.call set result = coalesce(result, $4),
            is_redriven = failed_attempts > 0
                and exists (select from mesh.dead_letter where event_id = $1 and subscriber = $2 and state <> 'parked')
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

async fn store_failure(pool: &PgPool, delivery: &Delivery<'_>, failure: &Failure) -> sqlx::Result<()> {
    // PostgreSQL text holds no NUL.
    let error = failure.to_string().replace('\0', "\u{fffd}");
    let is_rejection = matches!(failure, Failure::Reject(_));
    let used_attempt = failure.requested_delay().is_none().then(|| delivery.attempt.cast_signed());
    let update = sqlx::query!(
        r#"
        update mesh.call
        set last_error = $3, rejection = case when $4 then $3 end, failed_attempts = greatest(failed_attempts, $5)
        where event_id = $1 and subscriber = $2 and result is null
        "#,
        delivery.incoming.id(),
        delivery.subscriber,
        error,
        is_rejection,
        used_attempt,
    );
    update.execute(pool).await.map(drop)
}

/// How this attempt ends in a replay: as it did in production. None if the capture does not say.
///
/// An outage that ended in a dead letter lasts until the redrive, however many attempts the replayed code makes.
async fn captured(pool: &PgPool, delivery: &Delivery<'_>) -> sqlx::Result<Option<Result<String, Failure>>> {
    let select = sqlx::query!(
        r#"
        select case when failed_attempts < $3 and not is_redriven then later_result end as result, rejection, last_error
        from mesh.call where event_id = $1 and subscriber = $2
        "#,
        delivery.incoming.id(),
        delivery.subscriber,
        delivery.attempt.cast_signed(),
    );
    let row = select.fetch_one(pool).await?;
    Ok(match (row.result, row.rejection, row.last_error) {
        (Some(result), ..) => Some(Ok(result)),
        (None, Some(error), _) => Some(Err(Failure::Reject(anyhow!(error)))),
        (None, None, error) => error.map(|error| Err(Failure::Retry(anyhow!(error)))),
    })
}
