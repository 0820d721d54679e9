//! A rebuild's row in `mesh.rebuild`, and its changes of state.

use control::rebuild::{Rebuild, StartRequest};
use sqlx::PgPool;
use sqlx::types::Json;
use time::OffsetDateTime;

use crate::store::operation::sanitize_reason;

/// A rebuild that has work to do.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    subscriber: String,
    pub(super) number: i32,
    pub(crate) is_reset: bool,
    pub(crate) stream_created: Option<OffsetDateTime>,
    pub(crate) next_sequence: u64,
    pub(crate) last_sequence: u64,
}

/// The subscriber's latest rebuild.
pub(crate) async fn show(pool: &PgPool, subscriber: &str) -> sqlx::Result<Option<Rebuild>> {
    let select = sqlx::query_scalar!(
        r#"
        select json_build_object(
            'run', run, 'state', state, 'requested_by', requested_by, 'reason', reason, 'set_aside', set_aside, 'error', error,
            'done', next_sequence - first_sequence, 'total', last_sequence + 1 - first_sequence,
            'paused', exists (select from mesh.subscriber where name = $1 and paused_at is not null)) as "rebuild!: Json<Rebuild>"
        from mesh.rebuild where subscriber = $1
        "#,
        subscriber,
    );
    Ok(select.fetch_optional(pool).await?.map(|Json(rebuild)| rebuild))
}

/// Records a rebuild, unless its number is not the next one. From then on, no delivery of the subscriber can be claimed.
pub(crate) async fn start(pool: &PgPool, request: &StartRequest) -> sqlx::Result<()> {
    let start = sqlx::query!("insert into mesh.rebuild as r (subscriber, requested_by, reason) values ($1, $3, $4)
         on conflict (subscriber) do update
         set run = $2, state = default, requested_by = $3, reason = $4, requested_at = default, first_sequence = default,
             next_sequence = default, last_sequence = default, set_aside = default, error = null
         where r.run + 1 = $2", request.subscriber, request.run.cast_signed(), sanitize_reason(&request.who), sanitize_reason(&request.reason),);
    start.execute(pool).await.map(drop)
}

/// The open transactions that hold a claim: all of them, or those that are left of an earlier result.
///
/// They are those that have written to the inbox. A statement takes that lock before its snapshot.
pub(crate) async fn claiming(pool: &PgPool, among: Option<Vec<String>>) -> sqlx::Result<Vec<String>> {
    let select = sqlx::query_scalar!(
        r#"
        select virtualtransaction as "transaction!" from pg_locks
        where relation = 'mesh.inbox'::regclass and mode = 'RowExclusiveLock'
          and database = (select oid from pg_database where datname = current_database())
          and ($1::text[] is null or virtualtransaction = any ($1))
        "#,
        among.as_deref(),
    );
    select.fetch_all(pool).await
}

impl Run {
    pub(crate) async fn due(pool: &PgPool, subscriber: &str) -> sqlx::Result<Option<Self>> {
        let select = sqlx::query!(
            r#"
            select subscriber, run, state = 'feeding' as "is_reset!", stream_created, next_sequence, last_sequence
            from mesh.rebuild
            where subscriber = $1 and state in ('resetting', 'feeding')
              and not exists (select from mesh.subscriber where name = $1 and paused_at is not null)
            "#,
            subscriber,
        );
        Ok(select.fetch_optional(pool).await?.map(|row| Self {
            subscriber: row.subscriber,
            number: row.run,
            is_reset: row.is_reset,
            stream_created: row.stream_created,
            next_sequence: row.next_sequence.unsigned_abs(),
            last_sequence: row.last_sequence.unsigned_abs(),
        }))
    }

    /// Records that everything before `next` is applied, which may finish the run. Returns false if it is paused or replaced.
    pub(crate) async fn advance(&self, pool: &PgPool, next: u64) -> sqlx::Result<bool> {
        let update = sqlx::query_scalar!(
            r#"
            update mesh.rebuild
            set next_sequence = greatest(next_sequence, $3), error = null, is_incomplete = $3 <= last_sequence,
                state = case when $3 > last_sequence then 'finished' else state end
            where subscriber = $1 and run = $2 and state = 'feeding'
            returning not exists (select from mesh.subscriber where name = $1 and paused_at is not null) as "continues!"
            "#,
            self.subscriber,
            self.number,
            next.cast_signed(),
        );
        Ok(update.fetch_optional(pool).await? == Some(true))
    }

    /// Records why the run makes no progress. A permanent error ends it, if the tables are still whole.
    ///
    /// Half-filled tables must not get deliveries, so over those a rebuild never gives up.
    pub(crate) async fn record_error(&self, pool: &PgPool, error: &str, is_permanent: bool) -> sqlx::Result<()> {
        let update = sqlx::query!("update mesh.rebuild set error = $3, state = case when $4 and not is_incomplete then 'failed' else state end
             where subscriber = $1 and run = $2 and state in ('resetting', 'feeding')", self.subscriber, self.number, sanitize_reason(error), is_permanent,);
        update.execute(pool).await.map(drop)
    }

    /// Replaces the run by a new one.
    pub(crate) async fn start_over(&self, pool: &PgPool) -> sqlx::Result<()> {
        let update = sqlx::query!(
            "update mesh.rebuild set run = run + 1, state = 'resetting' where subscriber = $1 and run = $2 and state = 'feeding'",
            self.subscriber,
            self.number,
        );
        update.execute(pool).await.map(drop)
    }
}
