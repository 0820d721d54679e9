//! Starts an operation: records it, checks its token against the current set, and applies it.

use protocol::operation::{Action, Progress, StartRequest};
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::status::progress;
use crate::outbox::retry;
use crate::store::operation::{OperationError, RETENTION_DAYS, sanitize_reason, validate};
use crate::store::postgres::dead_letter::preview::digest_now;

/// Namespace of the advisory lock that serialises the beginnings of operations.
const LOCK: &str = "mesh/operation";

/// Records the operation and, unless it is a redrive, runs it in the same transaction. Returns its progress, and whether this
/// request started it.
///
/// Must run in a task that nothing cancels.
pub(crate) async fn submit(
    pool: &PgPool,
    request: &StartRequest,
    action: Action,
) -> Result<(Progress, bool), OperationError> {
    validate(request)?;
    let mut tx = pool.begin_with(crate::handler::tx::BEGIN).await?;
    let is_new = match Submission(request).in_transaction(&mut tx, action).await {
        Ok(is_new) => is_new,
        Err(error) => {
            tx.rollback().await?;
            return Err(error);
        }
    };
    tx.commit().await?;
    Ok((progress(pool, request.operation_id).await?, is_new))
}

/// The statements that start an operation.
struct Submission<'a>(&'a StartRequest);

impl Submission<'_> {
    async fn in_transaction(&self, connection: &mut PgConnection, action: Action) -> Result<bool, OperationError> {
        // Serialize submissions: a discard must see every redrive that found its dead letters undiscarded.
        sqlx::query!("select from pg_advisory_xact_lock(hashtextextended($1, 0))", LOCK)
            .execute(&mut *connection)
            .await?;
        let is_new = self.insert(connection, action).await?;
        if is_new {
            self.act(connection, action).await?;
        } else {
            self.compare(connection, action).await?;
        }
        Ok(is_new)
    }

    /// Returns false when there is an operation of that id.
    async fn insert(&self, connection: &mut PgConnection, action: Action) -> sqlx::Result<bool> {
        let is_done_at_once = action != Action::Redrive;
        let inserted = sqlx::query!(
            r#"
            with forgotten as (
                delete from mesh.operation where finished_at < now() - make_interval(days => $8)
            )
            insert into mesh.operation
                (operation_id, token, action, reason, requested_by, rate_per_second, state, finished_at)
            values ($1, $2, $3, $4, $5, $6, case when $7 then 'finished' else 'running' end,
                    case when $7 then now() end)
            on conflict do nothing
            "#,
            self.0.operation_id,
            self.0.token,
            action.as_str(),
            sanitize_reason(&self.0.reason),
            sanitize_reason(&self.0.who),
            i32::from(self.0.rate()),
            is_done_at_once,
            RETENTION_DAYS,
        )
        .execute(connection)
        .await?;
        Ok(inserted.rows_affected() == 1)
    }

    /// Checks that the existing operation with this id matches the request.
    async fn compare(&self, connection: &mut PgConnection, action: Action) -> Result<(), OperationError> {
        let same = sqlx::query_scalar!(
            r#"
            select token = $2 and action = $3 as "same!" from mesh.operation where operation_id = $1
            "#,
            self.0.operation_id,
            self.0.token,
            action.as_str(),
        )
        .fetch_one(connection)
        .await?;
        if same { Ok(()) } else { Err(OperationError::Taken(self.0.operation_id)) }
    }

    async fn act(&self, connection: &mut PgConnection, action: Action) -> Result<(), OperationError> {
        let members = self.take_members(connection, action).await?;
        match action {
            Action::Redrive => self.insert_letters(connection, &members, None).await?,
            Action::Discard => {
                self.insert_letters(connection, &members, Some("discarded")).await?;
                self.discard(connection, &members).await?;
            }
            Action::Retry => {
                self.insert_rows(connection, &members).await?;
                retry::put_back(connection, &members).await?;
            }
        }
        tracing::info!(
            operation = %self.0.operation_id,
            action = action.as_str(),
            members = members.len(),
            reason = sanitize_reason(&self.0.reason),
            who = sanitize_reason(&self.0.who),
            "an operation was requested"
        );
        Ok(())
    }

    /// Consumes the token, and checks that the set still matches the preview.
    async fn take_members(&self, connection: &mut PgConnection, action: Action) -> Result<Vec<i64>, OperationError> {
        let preview = sqlx::query!(
            r#"
            delete from mesh.operation_preview where token = $1 and action = $2
            returning members, digest, expires_at < clock_timestamp() as "expired!"
            "#,
            self.0.token,
            action.as_str(),
        )
        .fetch_optional(&mut *connection)
        .await?
        .ok_or(OperationError::UnknownToken(action))?;
        if preview.expired {
            return Err(OperationError::Expired);
        }
        let now = match action {
            // A redrive locks its members later, one by one.
            Action::Redrive => digest_now(connection, &preview.members, false).await?,
            Action::Discard => digest_now(connection, &preview.members, true).await?,
            Action::Retry => retry::digest_now(connection, &preview.members).await?,
        };
        if now == preview.digest { Ok(preview.members) } else { Err(OperationError::Changed) }
    }

    async fn insert_letters(
        &self,
        connection: &mut PgConnection,
        members: &[i64],
        outcome: Option<&str>,
    ) -> sqlx::Result<()> {
        sqlx::query!(
            r#"
            insert into mesh.operation_item
                (operation_id, position, member, event_id, subscriber, outcome, ended_at, attempts, error, build)
            select $1, m.position, d.id, d.event_id, d.subscriber, $3::text, case when $3::text is not null then now() end,
                   case when d.reason in ('behind', 'retrying') and d.history = '[]' then 0 else d.attempts end,
                   d.detail, d.build
            from unnest($2::bigint[]) with ordinality as m (id, position)
            join mesh.dead_letter d on d.id = m.id
            "#,
            self.0.operation_id,
            members,
            outcome,
        )
        .execute(connection)
        .await?;
        Ok(())
    }

    async fn insert_rows(&self, connection: &mut PgConnection, members: &[i64]) -> sqlx::Result<()> {
        sqlx::query!(
            r#"
            insert into mesh.operation_item (operation_id, position, member, event_id, outcome, ended_at)
            select $1, m.position, d.seq, d.event_id, 'returned', now()
            from unnest($2::bigint[]) with ordinality as m (seq, position)
            join mesh.outbox_dead d on d.seq = m.seq
            "#,
            self.0.operation_id,
            members,
        )
        .execute(connection)
        .await?;
        Ok(())
    }

    /// Discards the members and withdraws them from pending redrives, so that each dead letter has one outcome.
    async fn discard(&self, connection: &mut PgConnection, members: &[i64]) -> sqlx::Result<()> {
        sqlx::query!(
            r#"
            with withdrawn as (
                update mesh.operation_item
                set outcome = 'refused', detail = 'discarded meanwhile by ' || $2, ended_at = clock_timestamp()
                where member = any ($1) and outcome is null
            )
            update mesh.dead_letter
            set state = 'discarded', discarded_at = now(), discarded_by = $2, discard_reason = $3, retry_at = null
            where id = any ($1)
            "#,
            members,
            sanitize_reason(&self.0.who),
            sanitize_reason(&self.0.reason),
        )
        .execute(connection)
        .await?;
        Ok(())
    }
}

/// Ends a running operation where it is. Returns false when it does not run.
pub(crate) async fn stop(pool: &PgPool, operation_id: Uuid, who: &str) -> sqlx::Result<bool> {
    let stopped = sqlx::query!(
        r#"
        update mesh.operation set state = 'stopped', stop_reason = 'stopped by ' || $2::text, finished_at = now()
        where operation_id = $1 and state = 'running'
        "#,
        operation_id,
        sanitize_reason(who),
    )
    .execute(pool)
    .await?;
    Ok(stopped.rows_affected() == 1)
}
