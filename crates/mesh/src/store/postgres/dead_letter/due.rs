//! Finds the parked deliveries that may run now. However many wait, one poll reads a bounded number of rows.
//!
//! A delivery with a retry time is found by that time. One that only waits for its predecessor has none: it runs right after
//! that one. In case the predecessor was resolved another way, each poll also visits some of the keys that have such deliveries.

use std::time::Duration;

use sqlx::{PgConnection, PgPool};

/// The name of the backlog of [queued](crate::delivery::queue) deliveries. Each other backlog has the name of its subscriber.
pub(super) const QUEUE: &str = "";

/// The most deliveries that one poll finds by their time, and the most keys that it visits.
const KEYS_MAX: i64 = 100;

/// The most tenants that one poll visits, and the most deliveries that it finds for each.
const TENANTS_MAX: i64 = 32;
const OF_TENANT_MAX: i64 = 16;

/// A century. A much longer time limit would reach back before the first date that PostgreSQL has.
const LIMIT_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// Each statement has one right plan, along its index. The planner's statistics may be those of a table that was empty a moment
/// ago, and it would then read and sort a whole backlog. A disabled plan that it has to use costs enough to trigger JIT.
const BEGIN: &str =
    "begin isolation level read committed; set local enable_seqscan = off; set local enable_bitmapscan = off;
                     set local enable_sort = off; set local jit = off; set local plan_cache_mode = force_generic_plan";

/// A delivery that is due, and the first of its key in its backlog.
#[derive(Debug)]
pub(super) struct First {
    pub(super) id: i64,
    pub(super) subscriber: String,
    pub(super) key: String,
    pub(super) tenant: Option<i64>,
    /// As in [`Attempts`](crate::delivery::Attempts).
    pub(super) begun: i32,
    pub(super) ended: i32,
    /// Whether its key's queue waits for it.
    pub(super) holds_key: bool,
    /// Whether it is a call whose time limit has passed.
    pub(super) is_overdue: bool,
}

/// The subscribers of this build.
#[derive(Debug)]
pub(super) struct Subscribers {
    pub(super) names: Vec<String>,
    /// A bound on the back-off of each, in seconds.
    pub(super) longest_wait: f64,
    /// The calls that give up after a time.
    pub(super) time_limits: Vec<(&'static str, Duration)>,
}

/// Where the next poll of a backlog continues its visits.
#[derive(Debug, Clone, Default)]
pub(super) struct Cursor {
    key: Option<String>,
    tenant: Option<i64>,
}

/// The backlogs that have parked deliveries, without those of subscribers that are paused or being rebuilt.
pub(super) async fn backlogs(pool: &PgPool, subscribers: &[String]) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar!(
        r#"
        select n.name as "name!" from unnest($1::text[]) as n (name)
        cross join lateral (select from mesh.dead_letter
                            where subscriber = n.name and reason in ('behind', 'retrying') and state = 'parked'
                            order by coalesce(retry_at, '-infinity') limit 1) parked
        where not exists (select from mesh.subscriber s where s.name = n.name and paused_at is not null)
          and not exists (select from mesh.rebuild where subscriber = n.name and state in ('resetting', 'feeding'))
        union all
        (select '' from mesh.dead_letter where is_queued and state = 'parked' order by partition_key limit 1)
        "#,
        subscribers,
    )
    .fetch_all(pool)
    .await
}

/// Returns deliveries of the backlog that may run, the longest overdue first. One that fails thus moves behind the others; in
/// stream order it would keep them waiting until its retries are exhausted. Tenants take turns. Calls that are due to give up come
/// before all others.
pub(super) async fn poll(
    pool: &PgPool,
    backlog: &str,
    cursor: &mut Cursor,
    subscribers: &Subscribers,
) -> sqlx::Result<Vec<First>> {
    let mut tx = pool.begin_with(BEGIN).await?;
    after_clock_change(&mut tx, subscribers.longest_wait).await?;
    let mut ids = of_tenants(&mut tx, backlog, &mut cursor.tenant).await?;
    // The oldest are mostly those of one tenant.
    let most = if ids.is_empty() { KEYS_MAX } else { OF_TENANT_MAX };
    ids.extend(untimed(&mut tx, backlog, &mut cursor.key).await?);
    ids.extend(timed(&mut tx, backlog, most).await?);
    let overdue = overdue(&mut tx, backlog, &subscribers.time_limits).await?;
    ids.splice(..0, overdue.iter().copied());
    let mut seen = std::collections::HashSet::new();
    ids.retain(|id| seen.insert(*id));
    let mut free = if ids.is_empty() { Vec::new() } else { free(&mut tx, backlog, &ids, &subscribers.names).await? };
    tx.commit().await?;
    free.iter_mut().for_each(|first| first.is_overdue = overdue.contains(&first.id));
    Ok(free)
}

/// A retry time that was set in the future was written before the database's clock was set back, and becomes due.
async fn after_clock_change(connection: &mut PgConnection, longest_wait: f64) -> sqlx::Result<()> {
    let update = sqlx::query!(
        r#"
        update mesh.dead_letter set retry_at = now(), retry_delay = 0
        where id = any (array(
            select id from mesh.dead_letter
            where reason in ('behind', 'retrying') and state = 'parked' and retry_at is not null
              and (retry_at at time zone 'UTC') - coalesce(retry_delay, 0) * interval '1 second'
                  > (now() at time zone 'UTC') + make_interval(secs => $1)
            order by (retry_at at time zone 'UTC') - coalesce(retry_delay, 0) * interval '1 second'
            limit 1000 for update skip locked))
        "#,
        longest_wait,
    );
    update.execute(connection).await.map(drop)
}

/// The due deliveries whose calls have passed their time limits.
async fn overdue(connection: &mut PgConnection, backlog: &str, limits: &[(&str, Duration)]) -> sqlx::Result<Vec<i64>> {
    let mut ids = Vec::new();
    for (subscriber, limit) in limits.iter().filter(|(subscriber, _)| [QUEUE, subscriber].contains(&backlog)) {
        let select = sqlx::query_scalar!(
            r#"
            select d.id as "id!" from mesh.call c
            cross join lateral (select id from mesh.dead_letter
                                where event_id = c.event_id and subscriber = c.subscriber and state = 'parked'
                                  and is_queued = ($1 = '') and retry_at <= now() offset 0) d
            where c.subscriber = $2 and c.result is null and c.first_called_at <= now() - make_interval(secs => $3)
            order by c.first_called_at limit $4
            "#,
            backlog,
            subscriber,
            limit.min(&LIMIT_MAX).as_secs_f64(),
            KEYS_MAX,
        );
        ids.extend(select.fetch_all(&mut *connection).await?);
    }
    Ok(ids)
}

async fn timed(connection: &mut PgConnection, backlog: &str, most: i64) -> sqlx::Result<Vec<i64>> {
    sqlx::query_scalar!(
        r#"
        select id from mesh.dead_letter
        where reason in ('behind', 'retrying') and state = 'parked' and case when is_queued then '' else subscriber end = $1
          and retry_at <= now()
        order by retry_at, stream_sequence limit $2
        "#,
        backlog,
        most,
    )
    .fetch_all(connection)
    .await
}

/// Visits the tenants after the cursor. Returns the oldest due delivery of each, then the second oldest of each, and so on.
async fn of_tenants(connection: &mut PgConnection, backlog: &str, cursor: &mut Option<i64>) -> sqlx::Result<Vec<i64>> {
    let visited = sqlx::query!(
        r#"
        with recursive timed as not materialized (
            select id, tenant, retry_at, stream_sequence from mesh.dead_letter
            where reason in ('behind', 'retrying') and state = 'parked' and case when is_queued then '' else subscriber end = $1
              and retry_at is not null and tenant is not null
        ), visited (tenant) as (
            (select tenant from timed where tenant > $2 order by tenant limit 1)
            union all
            select (select t.tenant from timed t where t.tenant > v.tenant order by t.tenant limit 1)
            from visited v where v.tenant is not null
        )
        select tenant as "tenant!",
               array(select id from timed t where t.tenant = v.tenant and retry_at <= now()
                     order by retry_at, stream_sequence limit $4) as "due!"
        from visited v where tenant is not null limit $3
        "#,
        backlog,
        cursor.unwrap_or(i64::MIN),
        TENANTS_MAX,
        OF_TENANT_MAX,
    );
    let visited = visited.fetch_all(connection).await?;
    *cursor = visited.last().filter(|_| visited.len() as i64 == TENANTS_MAX).map(|last| last.tenant);
    let turns = (0..OF_TENANT_MAX as usize).flat_map(|turn| visited.iter().filter_map(move |it| it.due.get(turn)));
    Ok(turns.copied().collect())
}

/// Visits the keys after the cursor that have deliveries without a retry time. Returns the first delivery of each.
async fn untimed(connection: &mut PgConnection, backlog: &str, cursor: &mut Option<String>) -> sqlx::Result<Vec<i64>> {
    let visited = sqlx::query!(
        r#"
        with recursive untimed as not materialized (
            select partition_key as key from mesh.dead_letter
            where reason in ('behind', 'retrying') and state = 'parked' and case when is_queued then '' else subscriber end = $1
              and retry_at is null
        ), visited (key) as (
            (select key from untimed where key > $2 order by key limit 1)
            union all
            select (select u.key from untimed u where u.key > v.key order by u.key limit 1)
            from visited v where v.key is not null
        )
        select key as "key!",
               case when $1 = '' then (select case when retry_at is null then id end from mesh.dead_letter
                                       where partition_key = v.key and is_queued and state = 'parked'
                                       order by stream_sequence, id limit 1)
                    else (select case when retry_at is null then id end from mesh.dead_letter
                          where subscriber = $1 and partition_key = v.key and state <> 'discarded'
                          order by stream_sequence, id limit 1) end as first
        from visited v where key is not null limit $3
        "#,
        backlog,
        cursor.as_deref().unwrap_or_default(),
        KEYS_MAX,
    );
    let visited = visited.fetch_all(connection).await?;
    *cursor = visited.last().filter(|_| visited.len() as i64 == KEYS_MAX).map(|last| last.key.clone());
    Ok(visited.into_iter().filter_map(|key| key.first).collect())
}

/// Keeps, in their order, the due deliveries that have no predecessor and that no operation is about to run. The others lose
/// their retry time, so that the next poll does not read them again.
///
/// The queue waits for a retry that holds its key, unless that retry cannot run here. It does not wait for a dead letter of another
/// subscriber: a delivery that meets one leaves the queue, where it would hold up the subscribers that have opted out.
async fn free(
    connection: &mut PgConnection,
    backlog: &str,
    due: &[i64],
    subscribers: &[String],
) -> sqlx::Result<Vec<First>> {
    sqlx::query_as!(
        First,
        r#"
        with due as materialized (
            select d.*, given.position,
                   d.id = case when d.is_queued
                               then (select id from mesh.dead_letter
                                     where partition_key = d.key and is_queued and state = 'parked'
                                     order by stream_sequence, id limit 1)
                               else (select id from mesh.dead_letter
                                     where subscriber = d.subscriber and partition_key = d.key and state <> 'discarded'
                                     order by stream_sequence, id limit 1) end
                   and case when d.is_queued
                            then not exists (
                                select from mesh.dead_letter h
                                where h.partition_key = d.key and h.holds_key and h.state = 'parked'
                                  and (h.stream_sequence, h.id) < (d.stream_sequence, d.id) and h.subscriber = any ($3)
                                  and not exists (select from mesh.subscriber s
                                                  where s.name = h.subscriber and s.paused_at is not null)
                                  and not exists (select from mesh.rebuild r
                                                  where r.subscriber = h.subscriber and r.state in ('resetting', 'feeding'))
                                offset 0)
                            else not exists (select from mesh.earlier_of_key(d.subscriber, d.key, d.event_id, d.stream_sequence))
                       end
                   and not exists (select from mesh.operation_item i join mesh.operation o on o.operation_id = i.operation_id
                                   where i.member = d.id and i.outcome is null and o.state = 'running' and o.action = 'redrive')
                   as is_free
            from unnest($2::bigint[]) with ordinality as given (id, position)
            cross join lateral (select id, subscriber, partition_key as key, tenant, attempts, history, is_queued, state, reason,
                                       holds_key, event_id, stream_sequence
                                from mesh.dead_letter where id = given.id offset 0) d
            where d.reason in ('behind', 'retrying') and d.state = 'parked'
              and case when d.is_queued then '' else d.subscriber end = $1
        ), blocked as (
            update mesh.dead_letter set retry_at = null
            where id = any (array(select id from mesh.dead_letter
                                  where id = any (array(select id from due where not is_free)) and retry_at <= now()
                                  for update skip locked))
        )
        select id as "id!", subscriber as "subscriber!", key as "key!", tenant, attempts as "begun!",
               coalesce((history -> -1 ->> 'attempt')::integer, 0) as "ended!", holds_key as "holds_key!",
               false as "is_overdue!"
        from due where is_free order by position
        "#,
        backlog,
        due,
        subscribers,
    )
    .fetch_all(connection)
    .await
}

/// Gives a delivery the present as its retry time, so that the next poll finds it behind those that are due already.
pub(super) async fn make_due(pool: &PgPool, id: i64) -> sqlx::Result<()> {
    let update = sqlx::query!(
        r#"
        update mesh.dead_letter set retry_at = now(), retry_delay = 0
        where id = (select id from mesh.dead_letter where id = $1 and retry_at is null for update skip locked)
        "#,
        id,
    );
    update.execute(pool).await.map(drop)
}

/// Makes the first delivery in a key's queue due, unless the retry `holder` still holds the key. Returns whether it did.
pub(super) async fn release_queue(pool: &PgPool, holder: i64, key: &str) -> sqlx::Result<bool> {
    let first = sqlx::query_scalar!(
        r#"
        select id from mesh.dead_letter
        where partition_key = $2 and is_queued and state = 'parked'
          and not exists (select from mesh.dead_letter where id = $1 and holds_key and state = 'parked')
        order by stream_sequence, id limit 1
        "#,
        holder,
        key,
    );
    let Some(first) = first.fetch_optional(pool).await? else { return Ok(false) };
    make_due(pool, first).await.map(|()| true)
}

#[cfg(test)]
mod tests;
