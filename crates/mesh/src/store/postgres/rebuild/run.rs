//! A rebuild's rows in `mesh.rebuild`, and their changes of state. Each subscriber of the read model has one, since claims look
//! for their own, and every statement changes them together.

use protocol::rebuild::Rebuild;
use sqlx::PgPool;
use sqlx::types::Json;
use time::OffsetDateTime;

use super::model::ReadModel;
use crate::store::operation::sanitize_reason;

/// A rebuild that has work to do.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    /// Those of the read model's subscribers that the run was recorded for, in the order of their names.
    pub(crate) subscribers: Vec<String>,
    pub(crate) number: i32,
    pub(crate) is_reset: bool,
    pub(crate) stream_created: Option<OffsetDateTime>,
    pub(crate) next_sequence: u64,
    pub(crate) last_sequence: u64,
}

/// The read model's latest rebuild.
pub(crate) async fn show(pool: &PgPool, model: &ReadModel) -> sqlx::Result<Option<Rebuild>> {
    let select = sqlx::query_scalar!(
        r#"
        select json_build_object(
            'run', run, 'state', state, 'requested_by', requested_by, 'reason', reason, 'error', error,
            'set_aside', sum(set_aside) over (partition by run),
            'done', next_sequence - first_sequence, 'total', last_sequence + 1 - first_sequence,
            'paused', exists (select from mesh.subscriber where name = any ($1) and paused_at is not null)) as "rebuild!: Json<Rebuild>"
        from mesh.rebuild where subscriber = any ($1)
        order by run desc, state in ('resetting', 'feeding') desc limit 1
        "#,
        &model.names,
    );
    Ok(select.fetch_optional(pool).await?.map(|Json(rebuild)| rebuild))
}

/// Records a rebuild, unless its number is taken. From then on, no delivery of the subscribers can be claimed.
pub(crate) async fn start(pool: &PgPool, model: &ReadModel, run: u32, who: &str, reason: &str) -> sqlx::Result<()> {
    let start = sqlx::query!(
        r#"
        insert into mesh.rebuild as r (subscriber, run, requested_by, reason)
        select name, $2::integer, $3::text, $4::text from unnest($1::text[]) as name
        on conflict (subscriber) do update
        set run = $2, state = default, requested_by = $3, reason = $4, requested_at = default, first_sequence = default,
            next_sequence = default, last_sequence = default, set_aside = default, error = null
        where r.run < $2
        "#,
        &model.names,
        run.cast_signed(),
        sanitize_reason(who),
        sanitize_reason(reason),
    );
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
    /// The read model's running rebuild, unless one of its subscribers is paused.
    pub(crate) async fn due(pool: &PgPool, model: &ReadModel) -> sqlx::Result<Option<Self>> {
        let select = sqlx::query!(
            r#"
            select run, state = 'feeding' as "is_reset!", stream_created, next_sequence, last_sequence,
                   array(select o.subscriber from mesh.rebuild o
                         where o.subscriber = any ($1) and (o.run, o.state, o.requested_at) = (r.run, r.state, r.requested_at)
                         order by o.subscriber collate "C") as "subscribers!"
            from mesh.rebuild r
            where subscriber = any ($1) and state in ('resetting', 'feeding')
              and not exists (select from mesh.subscriber where name = any ($1) and paused_at is not null)
            order by run desc, requested_at limit 1
            "#,
            &model.names,
        );
        Ok(select.fetch_optional(pool).await?.map(|row| Self {
            subscribers: row.subscribers,
            number: row.run,
            is_reset: row.is_reset,
            stream_created: row.stream_created,
            next_sequence: row.next_sequence.unsigned_abs(),
            last_sequence: row.last_sequence.unsigned_abs(),
        }))
    }

    /// Whether it fills new subscribers, and so resets nothing.
    pub(crate) fn is_fill(&self) -> bool {
        self.number == 0
    }

    /// Records that everything before `next` is applied, which may finish the run. Returns false if it is paused or replaced.
    ///
    /// At the finish, the parked deliveries of several subscribers become queued. In their own backlogs, a key's later event could
    /// overtake an earlier one of another subscriber.
    pub(crate) async fn advance(&self, pool: &PgPool, next: u64) -> sqlx::Result<bool> {
        let update = sqlx::query_scalar!(
            r#"
            with advanced as (
                update mesh.rebuild
                set next_sequence = greatest(next_sequence, $3), error = null, is_incomplete = $3 <= last_sequence,
                    state = case when $3 > last_sequence then 'finished' else state end
                where subscriber = any ($1) and run = $2 and state = 'feeding'
                returning state
            ), queued as (
                update mesh.dead_letter set is_queued = true
                where (select count(*) from advanced where state = 'finished') > 1 and subscriber = any ($1)
                  and reason in ('behind', 'retrying') and state = 'parked' and coalesce(retry_at <= clock_timestamp(), true)
            )
            select exists (select from advanced)
                   and not exists (select from mesh.subscriber where name = any ($1) and paused_at is not null) as "continues!"
            "#,
            &self.subscribers,
            self.number,
            next.cast_signed(),
        );
        update.fetch_one(pool).await
    }

    /// Records why the run makes no progress. A permanent error ends it, if the tables are still whole.
    ///
    /// Half-filled tables must not get deliveries, so over those a rebuild never gives up.
    pub(crate) async fn record_error(&self, pool: &PgPool, error: &str, is_permanent: bool) -> sqlx::Result<()> {
        let update = sqlx::query!(
            r#"
            update mesh.rebuild
            set error = $3,
                state = case when $4 and not exists (select from mesh.rebuild where subscriber = any ($1) and is_incomplete)
                             then 'failed' else state end
            where subscriber = any ($1) and run = $2 and state in ('resetting', 'feeding')
            "#,
            &self.subscribers,
            self.number,
            sanitize_reason(error),
            is_permanent,
        );
        update.execute(pool).await.map(drop)
    }
}

/// Replaces the latest run by a new one, for the same requester.
pub(crate) async fn start_over(pool: &PgPool, model: &ReadModel) -> sqlx::Result<()> {
    let Some(latest) = show(pool, model).await? else { return Ok(()) };
    start(pool, model, latest.run + 1, &latest.requested_by, &latest.reason).await
}
