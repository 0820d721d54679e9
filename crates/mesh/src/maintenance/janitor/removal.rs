//! The janitor's delete statements. Ages use the database's clock.
//!
//! A statement on a large table must read only the rows that have expired. So it compares with `now()`, because the volatile
//! `clock_timestamp()` cannot bound an index scan. It also sorts by the indexed column, because the planner would otherwise scan
//! the table while its statistics still count the rows that were just deleted.

use std::ops::BitAndAssign;
use std::time::Duration;

use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use sqlx::{PgPool, Postgres};

use super::saga_states::PersonalFields;

type Delete = Query<'static, Postgres, PgArguments>;

/// A kind of record that has a retention period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordKind {
    OutboxSent,
    Inbox,
    Idempotency,
    Requests,
    FoundRows,
    Attempts,
    Calls,
    SagaStates,
    SagaSteps,
    Discarded,
    Operations,
    TenantRates,
}

impl RecordKind {
    /// Its table.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::OutboxSent => "outbox_sent",
            Self::Inbox => "inbox",
            Self::Idempotency => "idempotency",
            Self::Requests => "request",
            Self::FoundRows => "found_rows",
            Self::Attempts => "delivery_attempt",
            Self::Calls => "call",
            Self::SagaStates => "saga_state",
            Self::SagaSteps => "saga_step",
            Self::Discarded => "dead_letter",
            Self::Operations => "operation",
            Self::TenantRates => "subscriber",
        }
    }
}

/// Whether everything that was due is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removed {
    All,
    Some,
}

impl BitAndAssign for Removed {
    fn bitand_assign(&mut self, other: Self) {
        if other == Self::Some {
            *self = Self::Some;
        }
    }
}

/// Drops one partition of a day that is older than `retention`, and returns its name. Its unexpired rows are kept.
pub(super) async fn drop_partition(
    pool: &PgPool,
    kind: RecordKind,
    retention: Duration,
) -> sqlx::Result<Option<String>> {
    sqlx::query_scalar!(
        "select mesh.drop_partition($1, clock_timestamp() - make_interval(secs => $2))",
        kind.name(),
        retention.as_secs_f64(),
    )
    .fetch_one(pool)
    .await
}

/// Deletes at most `most` rows that are older than `retention`; returns how many. A saga's state loses only `personal`.
pub(super) async fn delete(
    pool: &PgPool,
    personal: &PersonalFields,
    kind: RecordKind,
    retention: Duration,
    most: i64,
) -> sqlx::Result<u64> {
    let seconds = retention.as_secs_f64();
    let delete = match kind {
        RecordKind::OutboxSent | RecordKind::Inbox => return from_default(pool, kind, seconds, most).await,
        RecordKind::Idempotency => idempotency(seconds, most),
        RecordKind::Requests => requests(seconds, most),
        RecordKind::FoundRows => found_rows(seconds, most),
        RecordKind::Attempts => attempts(seconds, most),
        RecordKind::Calls => calls(seconds, most),
        RecordKind::SagaStates => return personal.expire(pool, seconds, most).await,
        RecordKind::SagaSteps => saga_steps(seconds, most),
        RecordKind::Discarded => discarded(seconds, most),
        RecordKind::Operations => operations(seconds, most),
        RecordKind::TenantRates => tenant_rates(seconds, most),
    };
    Ok(delete.execute(pool).await?.rows_affected())
}

fn tenant_rates(seconds: f64, most: i64) -> Delete {
    sqlx::query!(
        r#"
        delete from mesh.subscriber where ctid = any (array(
            select ctid from mesh.subscriber where name like '%@%' and next_start_at < now() - make_interval(secs => $1)
            limit $2 for update skip locked
        ))
        "#,
        seconds,
        most,
    )
}

async fn from_default(pool: &PgPool, kind: RecordKind, seconds: f64, most: i64) -> sqlx::Result<u64> {
    let deleted = sqlx::query_scalar!(
        r#"select mesh.delete_from_default($1, clock_timestamp() - make_interval(secs => $2), $3) as "deleted!""#,
        kind.name(),
        seconds,
        i32::try_from(most).unwrap_or(i32::MAX),
    )
    .fetch_one(pool)
    .await?;
    Ok(deleted.unsigned_abs().into())
}

/// Deletes expired calls, except those of dead letters: a redrive reuses their attempt count or result.
fn calls(seconds: f64, most: i64) -> Delete {
    sqlx::query!(
        r#"
        delete from mesh.call where ctid = any (array(
            select ctid from mesh.call c
            where called_at < now() - make_interval(secs => $1)
              and not exists (select from mesh.dead_letter d where d.event_id = c.event_id and d.subscriber = c.subscriber)
            order by called_at limit $2
            for update skip locked
        ))
        "#,
        seconds,
        most,
    )
}

fn requests(seconds: f64, most: i64) -> Delete {
    sqlx::query!(
        r#"
        delete from mesh.request where ctid = any (array(
            select ctid from mesh.request where recorded_at < now() - make_interval(secs => $1)
            order by recorded_at limit $2
            for update skip locked
        ))
        "#,
        seconds,
        most
    )
}

fn found_rows(seconds: f64, most: i64) -> Delete {
    sqlx::query!(
        r#"
        delete from mesh.found_rows where ctid = any (array(
            select ctid from mesh.found_rows where recorded_at < now() - make_interval(secs => $1)
            order by recorded_at limit $2 for update skip locked
        ))
        "#,
        seconds,
        most
    )
}

fn saga_steps(seconds: f64, most: i64) -> Delete {
    sqlx::query!(
        r#"
        delete from mesh.saga_step where ctid = any (array(
            select ctid from mesh.saga_step where handled_at < now() - make_interval(secs => $1)
            order by handled_at limit $2
            for update skip locked
        ))
        "#,
        seconds,
        most
    )
}

fn idempotency(seconds: f64, most: i64) -> Delete {
    sqlx::query!(
        r#"
        delete from mesh.idempotency where ctid = any (array(
            select ctid from mesh.idempotency where created_at < now() - make_interval(secs => $1)
            order by created_at limit $2
            for update skip locked
        ))
        "#,
        seconds,
        most,
    )
}

/// Deletes the attempts of deliveries that cannot be redelivered or were handled. The latter remain if a process dies between
/// counting a redelivery and finding it already handled. A dead letter's count stays, since its event may be crashing the
/// process.
fn attempts(seconds: f64, most: i64) -> Delete {
    sqlx::query!(
        r#"
        delete from mesh.delivery_attempt
        where (event_id, subscriber) in (
            select event_id, subscriber from mesh.delivery_attempt a
            where first_at < clock_timestamp() - make_interval(secs => $1)
               or (exists (select from mesh.inbox i where i.event_id = a.event_id and i.subscriber = a.subscriber offset 0)
                   and not exists (select from mesh.dead_letter d where d.event_id = a.event_id and d.subscriber = a.subscriber))
            limit $2
            for update skip locked
        )
        "#,
        seconds,
        most,
    )
}

/// Deletes discarded dead letters. Parked and dead ones wait for an operator indefinitely.
fn discarded(seconds: f64, most: i64) -> Delete {
    sqlx::query!(
        r#"
        delete from mesh.dead_letter
        where id in (
            select id from mesh.dead_letter
            where state = 'discarded' and discarded_at < clock_timestamp() - make_interval(secs => $1)
            order by id limit $2
            for update skip locked
        )
        "#,
        seconds,
        most,
    )
}

/// Deletes finished redrives and discards, and their members. A redrive's record outlives the dead letters that it settled.
fn operations(seconds: f64, most: i64) -> Delete {
    sqlx::query!(
        r#"
        delete from mesh.operation
        where operation_id in (
            select operation_id from mesh.operation
            where finished_at < clock_timestamp() - make_interval(secs => $1)
            limit $2
            for update skip locked
        )
        "#,
        seconds,
        most,
    )
}
