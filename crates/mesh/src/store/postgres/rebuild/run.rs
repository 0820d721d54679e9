//! A rebuild's row in `mesh.rebuild`, and its changes of state.

use control::rebuild::{Rebuild, StartRequest};
use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use sqlx::types::Json;
use sqlx::{PgPool, Postgres};
use time::OffsetDateTime;

use crate::store::operation::words;

const SHOW: &str = "
    select json_build_object(
        'run', run, 'state', state, 'requested_by', requested_by, 'reason', reason, 'set_aside', set_aside, 'error', error,
        'done', next_sequence - first_sequence, 'total', last_sequence + 1 - first_sequence,
        'paused', exists (select from mesh.subscriber where name = $1 and paused_at is not null))
    from mesh.rebuild where subscriber = $1";

const START: &str = "
    insert into mesh.rebuild as r (subscriber, requested_by, reason) values ($1, $3, $4)
    on conflict (subscriber) do update
    set run = $2, state = default, requested_by = $3, reason = $4, requested_at = default, first_sequence = default,
        next_sequence = default, last_sequence = default, set_aside = default, error = null
    where r.run + 1 = $2";

const DUE: &str = "
    select subscriber, run as number, state = 'feeding' as is_reset, stream_created, next_sequence, last_sequence
    from mesh.rebuild
    where subscriber = $1 and state in ('resetting', 'feeding')
      and not exists (select from mesh.subscriber where name = $1 and paused_at is not null)";

const ADVANCE: &str = "
    update mesh.rebuild
    set next_sequence = greatest(next_sequence, $3), error = null, is_incomplete = $3 <= last_sequence,
        state = case when $3 > last_sequence then 'finished' else state end
    where subscriber = $1 and run = $2 and state = 'feeding'
    returning not exists (select from mesh.subscriber where name = $1 and paused_at is not null)";

/// Half-filled tables must not get deliveries, so over those a rebuild never gives up.
const RECORD_ERROR: &str = "
    update mesh.rebuild set error = $3, state = case when $4 and not is_incomplete then 'failed' else state end
    where subscriber = $1 and run = $2 and state in ('resetting', 'feeding')";

const START_OVER: &str = "update mesh.rebuild set run = run + 1, state = 'resetting' where subscriber = $1 and run = $2 and state = 'feeding'";

/// The transactions that have written to the inbox, among `$1` if that is given. A statement takes this lock before its snapshot.
const CLAIMING: &str = "
    select virtualtransaction from pg_locks
    where relation = 'mesh.inbox'::regclass and mode = 'RowExclusiveLock'
      and database = (select oid from pg_database where datname = current_database())
      and ($1::text[] is null or virtualtransaction = any ($1))";

/// A rebuild that has work to do.
#[derive(Debug, Clone, sqlx::FromRow)]
pub(crate) struct Run {
    subscriber: String,
    number: i32,
    pub(crate) is_reset: bool,
    pub(crate) stream_created: Option<OffsetDateTime>,
    #[sqlx(try_from = "i64")]
    pub(crate) next_sequence: u64,
    #[sqlx(try_from = "i64")]
    pub(crate) last_sequence: u64,
}

/// The subscriber's latest rebuild.
pub(crate) async fn show(pool: &PgPool, subscriber: &str) -> sqlx::Result<Option<Rebuild>> {
    Ok(sqlx::query_scalar(SHOW).bind(subscriber).fetch_optional(pool).await?.map(|Json(rebuild)| rebuild))
}

/// Records a rebuild, unless its number is not the next one. From then on, no delivery of the subscriber can be claimed.
pub(crate) async fn start(pool: &PgPool, request: &StartRequest) -> sqlx::Result<()> {
    let start = sqlx::query(START).bind(&request.subscriber).bind(request.run.cast_signed());
    start.bind(words(&request.who)).bind(words(&request.reason)).execute(pool).await.map(drop)
}

/// The open transactions that hold a claim: all of them, or those that are left of an earlier result.
pub(crate) async fn claiming(pool: &PgPool, among: Option<Vec<String>>) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar(CLAIMING).bind(among).fetch_all(pool).await
}

impl Run {
    pub(crate) async fn due(pool: &PgPool, subscriber: &str) -> sqlx::Result<Option<Self>> {
        sqlx::query_as(DUE).bind(subscriber).fetch_optional(pool).await
    }

    /// A statement whose first two parameters are the subscriber and the run's number.
    pub(super) fn query(&self, statement: &'static str) -> Query<'_, Postgres, PgArguments> {
        sqlx::query(statement).bind(&self.subscriber).bind(self.number)
    }

    /// Records that everything before `next` is applied, which may finish the run. Returns false if it is paused or replaced.
    pub(crate) async fn advance(&self, pool: &PgPool, next: u64) -> sqlx::Result<bool> {
        let row = self.query(ADVANCE).bind(next.cast_signed()).fetch_optional(pool).await?;
        row.map_or(Ok(false), |row| sqlx::Row::try_get(&row, 0))
    }

    /// Records why the run makes no progress. A permanent error ends it, if the tables are still whole.
    pub(crate) async fn record_error(&self, pool: &PgPool, error: &str, is_permanent: bool) -> sqlx::Result<()> {
        self.query(RECORD_ERROR).bind(words(error)).bind(is_permanent).execute(pool).await.map(drop)
    }

    /// Replaces the run by a new one.
    pub(crate) async fn start_over(&self, pool: &PgPool) -> sqlx::Result<()> {
        self.query(START_OVER).execute(pool).await.map(drop)
    }
}
