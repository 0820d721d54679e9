//! Applies the [limits](Limits) of a call to its row in `mesh.call`.
//!
//! The decision to give up is stored as the call's result, before the user's function runs. So no redelivery or redrive calls
//! again, and of a late answer and the decision only the first counts.

use std::time::Duration;

use sqlx::PgPool;
use uuid::Uuid;

use crate::delivery::Incoming;
use crate::delivery::give_up::{self, AfterFailure, Limits};
use crate::handler::failure::Failure;

/// One attempt at a delivery that makes a call.
pub(super) struct Attempt<'a> {
    pub(super) pool: &'a PgPool,
    pub(super) incoming: &'a Incoming,
    pub(super) subscriber: &'static str,
    /// The delivery's count, which leaves out the calls that were postponed or met an outage.
    pub(super) number: u32,
    /// None if the call cannot give up.
    pub(super) limits: Option<Limits>,
}

/// How far a call has come towards its limits.
struct Progress {
    elapsed: Duration,
    last_error: String,
    has_result: bool,
}

impl Attempt<'_> {
    /// The result to store instead of calling again, if a limit has passed since the previous attempt.
    pub(super) async fn overdue_result(&self) -> sqlx::Result<Option<String>> {
        let overdue = self.progress().await?.filter(|(limits, it)| limits.forbid(self.number, it.elapsed));
        Ok(overdue.map(|(_, progress)| self.give_up(&progress.last_error, give_up::NO_SUCCESS)))
    }

    /// The result to store if this failure makes the call give up, and otherwise the failure of the delivery.
    pub(super) async fn failed(&self, failure: Failure) -> Result<String, Failure> {
        let Some((limits, Progress { elapsed, .. })) = self.progress().await? else { return Err(failure) };
        match limits.after_failure(self.number, elapsed, &failure) {
            AfterFailure::Retry => Err(failure),
            AfterFailure::AwaitLimit(left) => Err(Failure::retry_after(left, failure)),
            AfterFailure::GiveUp => Ok(self.give_up(&failure.to_string(), &give_up::reason(&failure))),
        }
    }

    fn give_up(&self, error: &str, reason: &str) -> String {
        let error = self.incoming.for_log(error);
        tracing::warn!(subscriber = self.subscriber, event = %self.incoming.id(), error, "the call gives up");
        give_up::result(reason)
    }

    /// None if the call cannot give up.
    async fn progress(&self) -> sqlx::Result<Option<(Limits, Progress)>> {
        let Some(limits) = self.limits else { return Ok(None) };
        Ok(progress(self.pool, self.incoming.id(), self.subscriber).await?.map(|progress| (limits, progress)))
    }
}

/// None before the first attempt. A call with held events has none either, because it must not give up: the stream shows that it
/// had a result before a failover.
async fn progress(pool: &PgPool, event_id: Uuid, subscriber: &str) -> sqlx::Result<Option<Progress>> {
    let select = sqlx::query!(
        r#"
        select extract(epoch from now() - first_called_at)::float8 as seconds, coalesce(last_error, '') as "last_error!",
               result is not null as "has_result!"
        from mesh.call
        where event_id = $1 and subscriber = $2
          and not exists (select from mesh.held_event where letter_event_id = $1 and subscriber = $2)
        "#,
        event_id,
        subscriber,
    );
    Ok(select.fetch_optional(pool).await?.map(|row| {
        let elapsed = Duration::try_from_secs_f64(row.seconds.unwrap_or_default()).unwrap_or_default();
        Progress { elapsed, last_error: row.last_error, has_result: row.has_result }
    }))
}

/// Implements [`Inbox::call_time_left`](crate::delivery::Inbox::call_time_left).
pub(super) async fn time_left(
    pool: &PgPool,
    event_id: Uuid,
    subscriber: &str,
    limit: Duration,
) -> sqlx::Result<Option<Duration>> {
    let left = |it: Progress| if it.has_result { Duration::ZERO } else { limit.saturating_sub(it.elapsed) };
    Ok(progress(pool, event_id, subscriber).await?.map(left))
}

/// Stores that a call gave up, whatever its limits say.
pub(crate) async fn store(pool: &PgPool, event_id: Uuid, subscriber: &str, error: &str) -> sqlx::Result<()> {
    let insert = sqlx::query!(
        r#"
        insert into mesh.call (event_id, subscriber, attempts, result) values ($1, $2, 1, $3)
        on conflict (event_id, subscriber) do update set result = excluded.result
        "#,
        event_id,
        subscriber,
        give_up::result(error),
    );
    insert.execute(pool).await.map(drop)
}
