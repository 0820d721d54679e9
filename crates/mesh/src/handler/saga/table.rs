//! The statements on `mesh.saga_state`. Any number of steps take two: one locks and loads, and one saves.

use serde::Deserialize;
use serde_json::value::RawValue;
use sqlx::{PgConnection, PgExecutor};
use uuid::Uuid;

/// A stored state.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) key: String,
    /// JSON; `None` for the default state.
    pub(crate) state: Option<String>,
    /// Negative once its personal fields have expired.
    pub(crate) version: i32,
    /// How many steps have run on it.
    pub(crate) steps: i64,
}

/// The writes of one subscriber's steps.
pub(crate) struct Changes<'a> {
    pub(crate) saga: &'static str,
    pub(crate) subscriber: &'static str,
    /// The saga's subscribers that find a state by another field than their event's key. Only the janitor of 0.5.0 reads it.
    pub(crate) keyed_by_field: Vec<&'static str>,
    /// The new rows, and whether each has ended.
    pub(crate) rows: Vec<(&'a Row, bool)>,
    /// The flow of the last step of each row, by which `meshctl erase` finds it. `None` keeps the stored one.
    pub(crate) flows: Vec<Option<Uuid>>,
    /// Each event's occurrence id with the row that its step found, in the order of the steps.
    pub(crate) found: &'a [(Uuid, Row)],
}

/// A saga's row, which may have a UUID key in the other case.
pub(crate) async fn read(db: impl PgExecutor<'_>, saga: &str, key: &str) -> sqlx::Result<Option<Row>> {
    Ok(read_with_end(db, saga, key).await?.map(|(row, _)| row))
}

/// A state as `mesh.read_saga` returns it.
#[derive(Deserialize)]
pub(super) struct Stored {
    pub(super) state: Box<RawValue>,
    pub(super) version: i32,
    /// Whether its personal fields are gone.
    pub(super) expired: bool,
}

/// The statement is plain, so a handler that sends it keeps its batches.
pub(super) async fn read_state(db: impl PgExecutor<'_>, saga: &str, key: &str) -> sqlx::Result<Option<Stored>> {
    let json = sqlx::query_scalar!(r#"select mesh.read_saga($1, $2) as "stored!""#, saga, key).fetch_one(db).await?;
    serde_json::from_str(&json).map_err(sqlx::Error::decode)
}

/// Like [`read`], and tells whether the saga had ended at its last step.
pub(crate) async fn read_with_end(db: impl PgExecutor<'_>, saga: &str, key: &str) -> sqlx::Result<Option<(Row, bool)>> {
    Ok(read_with_ends(db, saga, &[key.to_owned()]).await?.pop().flatten())
}

/// Like [`read_with_end`], for each of the keys. As in [`save`], the `(select $2)` saves planning again.
pub(crate) async fn read_with_ends(
    db: impl PgExecutor<'_>,
    saga: &str,
    keys: &[String],
) -> sqlx::Result<Vec<Option<(Row, bool)>>> {
    let select = sqlx::query!(
        r#"
        select s.key as "key?", s.state::text as "state?", s.version as "version?", s.steps as "steps?",
               s.quiet_from is not null as "has_ended!"
        from unnest((select $2::text[])) with ordinality as k (key, position)
        left join lateral (select * from mesh.saga_state where saga = $1 and key = (select mesh.saga_key($1, k.key)) offset 0) s on true
        order by k.position
        "#,
        saga,
        keys
    );
    let rows = select.fetch_all(db).await?.into_iter();
    Ok(rows
        .map(|it| Some((Row { key: it.key?, state: it.state, version: it.version?, steps: it.steps? }, it.has_ended)))
        .collect())
}

/// Locks and loads a row for each of `keys`, in their order. All spellings of a UUID get the same row.
pub(crate) async fn lock(db: &mut PgConnection, saga: &str, keys: &[String]) -> sqlx::Result<Vec<Row>> {
    let lock = sqlx::query_as!(
        Row,
        r#"
        select key as "key!", state::text, version as "version!", steps as "steps!"
        from mesh.lock_saga_rows($1, $2) order by place
        "#,
        saga,
        keys
    );
    lock.fetch_all(db).await
}

/// The rows exist. An upsert finds them by index whatever the table's statistics are, which a join does not.
///
/// Each `(select $n)` hides an array's length. PostgreSQL would otherwise plan again for every short batch, which takes longer than
/// running it.
pub(crate) async fn save(db: &mut PgConnection, changes: &Changes<'_>) -> sqlx::Result<()> {
    let (events, found): (Vec<Uuid>, Vec<&Row>) = changes.found.iter().map(|(event, row)| (*event, row)).unzip();
    let (rows, ended): (Vec<&Row>, Vec<bool>) = changes.rows.iter().copied().unzip();
    let found = Columns::of(&found);
    let rows = Columns::of(&rows);
    let save = sqlx::query!(
        r#"
        with recorded as (
            insert into mesh.saga_step (saga, subscriber, event_id, key, state, version, steps)
            select $1, $2, event_id, key, state::json, version, steps
            from unnest((select $3::uuid[]), (select $4::text[]), (select $5::text[]), (select $6::int[]), (select $7::bigint[]))
                 as f (event_id, key, state, version, steps)
            on conflict do nothing
        )
        insert into mesh.saga_state as stored (saga, key, state, version, steps, flow_id, quiet_from, keyed_by_field)
        select $1, key, state::json, version, steps, flow_id,
               case when has_ended then greatest(now(), (
                   select max(due_at)
                   from (select due_at from mesh.scheduled where partition_key = any (mesh.spellings(n.key)) offset 0) s
               )) end,
               case when has_ended then $13::text[] end
        from unnest((select $8::text[]), (select $9::text[]), (select $10::int[]), (select $11::bigint[]), (select $12::bool[]),
                    (select $14::uuid[])) as n (key, state, version, steps, has_ended, flow_id)
        on conflict (saga, key) do update
        set state = excluded.state, version = excluded.version, steps = excluded.steps, quiet_from = excluded.quiet_from,
            keyed_by_field = excluded.keyed_by_field, flow_id = coalesce(excluded.flow_id, stored.flow_id)
        "#,
        changes.saga,
        changes.subscriber,
        &events,
        &found.keys as &[&str],
        &found.states as &[Option<&str>],
        &found.versions,
        &found.steps,
        &rows.keys as &[&str],
        &rows.states as &[Option<&str>],
        &rows.versions,
        &rows.steps,
        &ended,
        &changes.keyed_by_field as &[&str],
        &changes.flows as &[Option<Uuid>]
    );
    save.execute(db).await.map(drop)
}

/// Rows as one array for each column, as `unnest` takes them.
struct Columns<'a> {
    keys: Vec<&'a str>,
    states: Vec<Option<&'a str>>,
    versions: Vec<i32>,
    steps: Vec<i64>,
}

impl<'a> Columns<'a> {
    fn of(rows: &[&'a Row]) -> Self {
        Self {
            keys: rows.iter().map(|row| row.key.as_str()).collect(),
            states: rows.iter().map(|row| row.state.as_deref()).collect(),
            versions: rows.iter().map(|row| row.version).collect(),
            steps: rows.iter().map(|row| row.steps).collect(),
        }
    }
}

/// Removes rows that [`lock`] created and no step filled.
///
/// Keys have no statistics, so the planner takes each for 0.5 % of the table, and would scan it for a long batch. The `between`
/// changes no result, but brings that estimate down.
pub(super) async fn remove(db: &mut PgConnection, saga: &str, keys: &[&str]) -> sqlx::Result<()> {
    let delete = sqlx::query!(
        r#"
        delete from mesh.saga_state
        where saga = $1 and key = any ((select $2::text[])::text[])
          and key between (select min(k) from unnest($2::text[]) as k) and (select max(k) from unnest($2::text[]) as k)
        "#,
        saga,
        keys as &[&str]
    );
    delete.execute(db).await.map(drop)
}

/// Cancels the events that `subscribers` have scheduled about `keys`, except those that were caused by `spared`. The `between` is
/// for the planner, as in [`remove`].
pub(crate) async fn cancel_scheduled(
    db: &mut PgConnection,
    subscribers: &[&str],
    keys: &[String],
    spared: &[Uuid],
) -> sqlx::Result<()> {
    let delete = sqlx::query!(
        r#"
        delete from mesh.scheduled
        where partition_key = any ((select $2::text[])::text[])
          and partition_key between (select min(k) from unnest($2::text[]) as k) and (select max(k) from unnest($2::text[]) as k)
          and split_part(split_part(emitter, '@', 1), '/', 2) = any ($1) and cause_id <> all ($3)
        "#,
        subscribers as &[&str],
        keys,
        spared
    );
    delete.execute(db).await.map(drop)
}
