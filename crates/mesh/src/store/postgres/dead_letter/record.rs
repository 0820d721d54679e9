//! Records the start and the failure of a dead letter's rerun. Success is recorded in the handler's transaction; see
//! [`super::claim`].

use std::sync::Arc;

use envelope::{RawMessage, Timestamp};
use sqlx::{PgConnection, PgPool};
use time::OffsetDateTime;
use uuid::Uuid;

use super::claim::{Item, Letter};
use crate::delivery::dead_letter::refusal::{AUTO_RETRIED, FAILURES_IN_ROW_MAX, Failed};
use crate::delivery::{Incoming, WAIT_MAX};
use crate::handler::failure::Postponed;

/// A dead letter with its original message, loaded for its next execution.
#[derive(Debug)]
pub(crate) struct LoadedLetter {
    pub(super) event_id: Uuid,
    pub(crate) subscriber: String,
    pub(super) key: String,
    pub(super) reason: String,
    /// The attempt count, which includes this execution.
    pub(crate) attempts: i32,
    pub(super) subject: String,
    pub(super) headers: String,
    pub(super) payload: Vec<u8>,
    pub(super) stream_sequence: i64,
    pub(super) kept_at: OffsetDateTime,
    /// A later event of its key that did not wait for it.
    pub(super) overtaken_by: Option<Uuid>,
}

impl LoadedLetter {
    /// Loads a dead letter as its next execution would find it, and counts nothing.
    pub(crate) async fn peek(connection: &mut PgConnection, id: i64) -> sqlx::Result<Option<Self>> {
        let select = sqlx::query_as!(
            LoadedLetter,
            r#"
            select event_id, subscriber, partition_key as key, reason, attempts + 1 as "attempts!", subject, headers, payload,
                   stream_sequence, parked_at as kept_at, overtaken_by
            from mesh.dead_letter where id = $1
            "#,
            id,
        );
        select.fetch_optional(connection).await
    }

    /// The message as it was received.
    pub(crate) fn incoming(&self) -> serde_json::Result<Arc<Incoming>> {
        let headers = serde_json::from_str(&self.headers)?;
        let raw = RawMessage { subject: self.subject.clone(), headers, body: self.payload.clone() };
        let incoming =
            Incoming::new(raw, self.stream_sequence.unsigned_abs(), Timestamp::from_offset(self.kept_at), true);
        Ok(Arc::new(incoming.recorded_as(self.event_id).unwrap_or(incoming)))
    }
}

/// Whether a dead letter can be run now.
#[derive(Debug)]
pub(super) enum Begun {
    Loaded(Box<LoadedLetter>),
    /// Settled: nothing is left to do.
    Gone,
    /// An earlier dead letter of its key must go first.
    Waits(Uuid),
    /// This build has no such subscriber.
    NoSubscriber(String),
    /// Another transaction has it.
    Elsewhere,
}

impl Letter {
    /// Counts the execution before it begins, so that a dead letter that crashes the process is counted too. `counted` is true
    /// if it was already counted and then hit an outage.
    ///
    /// Without an operation, the dead letter must still be due for an automatic retry: it may have been discarded, exhausted or
    /// postponed since it was found.
    pub(super) async fn begin(self, pool: &PgPool, subscribers: &[String], counted: bool) -> sqlx::Result<Begun> {
        if let Some(event) = self.wait_for_held(pool).await? {
            return Ok(Begun::Waits(event));
        }
        let loaded = sqlx::query_as!(
            LoadedLetter,
            r#"
            with locked as (
                select d.id from mesh.dead_letter d
                where d.id = $1 and d.subscriber = any ($2)
                  and (select e.id from mesh.dead_letter e
                       where e.subscriber = d.subscriber and e.partition_key = d.partition_key and e.state <> 'discarded'
                         and (e.stream_sequence, e.id) < (d.stream_sequence, d.id)
                       order by e.stream_sequence, e.id limit 1) is null
                  and not exists (select from mesh.earlier_of_key(d.subscriber, d.partition_key, d.event_id, d.stream_sequence))
                  and ($4::uuid is not null
                       or d.state = 'parked' and d.reason = any ($6) and coalesce(d.retry_at <= clock_timestamp(), true))
                for update of d skip locked
            ), begun as (
                update mesh.operation_item i set begun_at = clock_timestamp()
                from locked where i.operation_id = $4 and i.position = $5
            )
            update mesh.dead_letter d set attempts = d.attempts + case when $3 then 0 else 1 end
            from locked where d.id = locked.id
            returning d.event_id, d.subscriber, d.partition_key as key, d.reason, d.attempts, d.subject, d.headers, d.payload,
                      d.stream_sequence, d.parked_at as kept_at, d.overtaken_by
            "#,
            self.id,
            subscribers,
            counted,
            self.item.map(|item| item.operation_id),
            self.item.map(|item| item.position),
            &AUTO_RETRIED.map(str::to_owned),
        )
        .fetch_optional(pool)
        .await?;
        match loaded {
            Some(loaded) => Ok(Begun::Loaded(Box::new(loaded))),
            None => self.why_not(pool, subscribers).await,
        }
    }

    async fn why_not(self, pool: &PgPool, subscribers: &[String]) -> sqlx::Result<Begun> {
        let row = sqlx::query!(
            r#"
            select d.subscriber,
                   coalesce((select e.event_id from mesh.dead_letter e
                             where e.subscriber = d.subscriber and e.partition_key = d.partition_key and e.state <> 'discarded'
                               and (e.stream_sequence, e.id) < (d.stream_sequence, d.id)
                             order by e.stream_sequence desc, e.id desc limit 1),
                            (select earlier_event
                             from mesh.earlier_of_key(d.subscriber, d.partition_key, d.event_id, d.stream_sequence))) as waits_for
            from mesh.dead_letter d where d.id = $1
            "#,
            self.id,
        )
        .fetch_optional(pool)
        .await?;
        Ok(match row {
            None => Begun::Gone,
            Some(row) if !subscribers.contains(&row.subscriber) => Begun::NoSubscriber(row.subscriber),
            Some(row) => row.waits_for.map_or(Begun::Elsewhere, Begun::Waits),
        })
    }

    /// Records the failure in the dead letter and in its operation, which stops if the same failure keeps recurring. Returns
    /// false if the dead letter is gone or another transaction holds it.
    ///
    /// `attempt` is the number of the execution, in case that was not counted. A delivery that is queued or holds its key
    /// stays so for as long as its lane would have waited for the retry.
    pub(super) async fn fail(self, pool: &PgPool, attempt: i32, failed: &Failed, build: &str) -> sqlx::Result<bool> {
        let recorded = sqlx::query_scalar!(
            r#"
            with locked as (
                select id from mesh.dead_letter where id = $1 for update skip locked
            ), letter as (
                update mesh.dead_letter d
                set state = case when d.state = 'discarded' then d.state else $2 end, reason = $3, detail = $4,
                    retry_at = clock_timestamp() + make_interval(secs => $5), retry_delay = $5,
                    attempts = greatest(d.attempts, $11), is_queued = d.is_queued and coalesce($5 <= $12, false),
                    holds_key = d.holds_key and coalesce($5 <= $12, false),
                    overtaken_by = case when $3 <> 'overtaken' then d.overtaken_by end,
                    history = (d.history #- '{-1,stack}') || jsonb_build_array(jsonb_build_object(
                        'attempt', greatest(d.attempts, $11), 'at', clock_timestamp(), 'error', $4::text, 'build', $6::text,
                        'operation', $7::uuid, 'stack', $13::text))
                from locked where d.id = locked.id
                returning d.id
            ), item as (
                update mesh.operation_item i set outcome = 'failed', detail = $4, ended_at = clock_timestamp()
                from letter where i.operation_id = $7 and i.position = $8 and i.outcome is null
                returning i.operation_id
            ), counted as (
                select o.operation_id, case when o.last_signature = $9 then o.failures_in_row + 1 else 1 end as failures
                from mesh.operation o join item on item.operation_id = o.operation_id
            ), operation as (
                update mesh.operation o
                set failures_in_row = c.failures, last_signature = $9,
                    state = case when stops then 'stopped' else o.state end,
                    stop_reason = case when stops then c.failures || ' failures in a row: ' || $9 else o.stop_reason end,
                    finished_at = case when stops then now() else o.finished_at end
                from counted c cross join lateral (select c.failures >= $10 as stops) s
                where o.operation_id = c.operation_id and o.state = 'running'
            )
            select count(*) = 1 as "recorded!" from letter
            "#,
            self.id,
            failed.state,
            failed.reason,
            plain(&failed.detail),
            failed.retry_after.map(|after| after.as_secs_f64()),
            build,
            self.item.map(|item| item.operation_id),
            self.item.map(|item| item.position),
            plain(&failed.signature),
            FAILURES_IN_ROW_MAX,
            attempt,
            WAIT_MAX.as_secs_f64(),
            failed.stack.as_deref(),
        )
        .fetch_one(pool)
        .await?;
        Ok(recorded)
    }

    /// Parks the dead letter for an automatic retry, with `attempts` used.
    ///
    /// A discarded or diverged dead letter must not become an automatic retry, so it stays as it is. Without a delay, a parked one
    /// keeps its place among those that are due. It leaves the queue, since it must hold up no other subscriber.
    pub(super) async fn postpone(self, pool: &PgPool, postponed: &Postponed, attempts: u32) -> sqlx::Result<()> {
        let update = sqlx::query!("update mesh.dead_letter
             set state = 'parked', reason = 'retrying', detail = $2, attempts = $3, retry_delay = $4::float8, is_queued = false,
                 holds_key = false,
                 retry_at = case when $4 > 0 then clock_timestamp() + make_interval(secs => $4) else retry_at end
             where id = $1 and state <> 'discarded' and reason <> 'diverged'", self.id, plain(&postponed.why), i32::try_from(attempts).unwrap_or(i32::MAX), postponed.delay.as_secs_f64(),);
        update.execute(pool).await.map(drop)
    }

    /// Removes a dead letter and its inbox row if the delivery turned out to be settled, under either its stored id or the id
    /// that it is read as now.
    pub(super) async fn remove_settled(self, pool: &PgPool, event_id: Uuid) -> sqlx::Result<()> {
        sqlx::query!(
            r#"
            with removed as (
                delete from mesh.dead_letter d
                where d.id = $1 and exists (
                    select from mesh.inbox i
                    where i.event_id in (d.event_id, $2) and i.subscriber = d.subscriber
                      and i.no_effect is distinct from 'dead_letter')
                returning d.event_id, d.subscriber
            )
            delete from mesh.inbox i using removed r
            where i.event_id = r.event_id and i.subscriber = r.subscriber and i.no_effect = 'dead_letter'
            "#,
            self.id,
            event_id,
        )
        .execute(pool)
        .await?;
        Ok(())
    }

    /// Records the outcome of an operation's member that was not run.
    pub(super) async fn conclude(self, pool: &PgPool, outcome: &str, detail: Option<&str>) -> sqlx::Result<()> {
        let Some(Item { operation_id, position }) = self.item else { return Ok(()) };
        sqlx::query!(
            r#"
            update mesh.operation_item set outcome = $3, detail = $4, ended_at = clock_timestamp()
            where operation_id = $1 and position = $2 and outcome is null
            "#,
            operation_id,
            position,
            outcome,
            detail.map(plain),
        )
        .execute(pool)
        .await?;
        Ok(())
    }
}

/// PostgreSQL text holds no NUL.
fn plain(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

#[cfg(test)]
mod tests;
