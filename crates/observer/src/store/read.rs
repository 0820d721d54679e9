//! Queries of the read model. None takes longer as the number of flows grows.

use envelope::Timestamp;
use flows::Kinds;
use futures_util::TryStreamExt;
use sqlx::{FromRow, PgExecutor, PgTransaction};
use uuid::Uuid;

use super::{Activity, Counted, Derived, FlowRecord, Row, Store, derive, events, neighbours, signed, storable};

/// A position in the sort order of flow lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ListPosition {
    pub(crate) started_at: Timestamp,
    pub(crate) flow_id: Uuid,
}

/// The parts of some flows of one kind that wait for one service.
#[derive(Debug, FromRow)]
pub(crate) struct PartCount {
    pub(crate) kind: Option<String>,
    pub(crate) service: Option<String>,
    pub(crate) parts: i64,
    pub(crate) answered: i64,
}

const CATEGORIES: &str = "select * from observer.category where flows > 0";

/// The read model at one instant. Without it, a list would miss a flow that moves to a new category between two queries.
pub(crate) struct Snapshot(pub(super) PgTransaction<'static>);

impl Snapshot {
    pub(crate) async fn categories(&mut self) -> sqlx::Result<Vec<Counted>> {
        sqlx::query_as(CATEGORIES).fetch_all(&mut *self.0).await
    }

    /// The newest flows of these categories that started at `since` or later and come before `before`.
    pub(crate) async fn page(
        &mut self,
        categories: &[i64],
        since: Timestamp,
        before: ListPosition,
        limit: i64,
    ) -> sqlx::Result<Vec<FlowRecord>> {
        sqlx::query_as(
            "select * from (
                 select newest.flow_id from unnest($1) as wanted (id) cross join lateral (
                     select started_at, flow_id from observer.flow
                     where category = wanted.id and started_at >= $2 and (started_at, flow_id) < ($3, $4)
                     order by started_at desc, flow_id desc limit $5
                 ) newest
                 order by newest.started_at desc, newest.flow_id desc limit $5
             ) page
             join observer.flow f using (flow_id) join observer.category c on c.id = f.category
             order by f.started_at desc, f.flow_id desc",
        )
        .bind(categories)
        .bind(since.as_offset())
        .bind(before.started_at.as_offset())
        .bind(before.flow_id)
        .bind(limit)
        .fetch_all(&mut *self.0)
        .await
    }
}

impl Store {
    pub(crate) async fn snapshot(&self) -> sqlx::Result<Snapshot> {
        // In a task of its own: a request that is dropped during BEGIN would leave the transaction open in the pool.
        let pool = self.pool.clone();
        let begun =
            tokio::spawn(async move { pool.begin_with("begin isolation level repeatable read, read only").await });
        begun.await.map_err(std::io::Error::other)?.map(Snapshot)
    }

    pub(crate) async fn categories(&self) -> sqlx::Result<Vec<Counted>> {
        sqlx::query_as(CATEGORIES).fetch_all(&self.pool).await
    }

    pub(crate) async fn flows(&self, ids: &[Uuid]) -> sqlx::Result<Vec<FlowRecord>> {
        flows_by_id(&self.pool, ids).await
    }

    /// These distinct flows as they stand at `now`, in any order.
    pub(crate) async fn derived(&self, flows: &[Uuid], kinds: &Kinds, now: Timestamp) -> sqlx::Result<Vec<Derived>> {
        if flows.is_empty() {
            return Ok(Vec::new());
        }
        let mut connection = self.pool.acquire().await?;
        let mut derived = Vec::new();
        derive::each(&mut connection, flows, &[], kinds, now, |_| false, |flow| derived.push(flow)).await?;
        Ok(derived)
    }

    /// Calls `take` with the body of every message that is in these flows or names one in its header, one at a time.
    pub(crate) async fn bodies(&self, flows: &[Uuid], mut take: impl FnMut(&[u8])) -> sqlx::Result<()> {
        let query = sqlx::query_scalar::<_, Vec<u8>>(
            "select body from observer.event where flow_id = any ($1)
             union all
             select e.body from observer.moved_event m join observer.event e using (flow_id, stream_sequence)
             where m.header_flow = any ($1) and m.flow_id <> all ($1)",
        );
        let mut bodies = query.bind(flows).fetch(&self.pool);
        while let Some(body) = bodies.try_next().await? {
            take(&body);
        }
        Ok(())
    }

    /// Calls `take` with the first messages of each of these distinct flows: all, unless it is long.
    pub(crate) async fn first_messages(&self, flows: &[Uuid], take: impl FnMut(Uuid, Vec<Row>)) -> sqlx::Result<()> {
        events::by_flow(&self.pool, flows, take).await
    }

    pub(crate) async fn flow_of_event(&self, event_id: Uuid) -> sqlx::Result<Option<Uuid>> {
        let query = sqlx::query_scalar("select flow_id from observer.event where event_id = $1 limit 1");
        query.bind(event_id).fetch_optional(&self.pool).await
    }

    /// One message of each of these events, as far as they are stored.
    pub(crate) async fn events(&self, ids: &[Uuid]) -> sqlx::Result<Vec<Row>> {
        let query = sqlx::query_as("select distinct on (event_id) * from observer.event where event_id = any ($1)");
        query.bind(ids).fetch_all(&self.pool).await
    }

    /// The flows that a key has started. For an id, that flow if it is stored.
    pub(crate) async fn started_with(&self, name: &str) -> sqlx::Result<Vec<Uuid>> {
        neighbours::started_with(&self.pool, name).await
    }

    /// The flows of the latest events about a key that they did not start from, with repeats.
    pub(crate) async fn flows_of_key(&self, key: &str) -> sqlx::Result<Vec<Uuid>> {
        sqlx::query_scalar(
            "select flow_id from observer.event where other_key = $1 order by stream_sequence desc limit 100",
        )
        .bind(storable(key))
        .fetch_all(&self.pool)
        .await
    }

    /// The latest messages about a flow's key that are in other flows and come before the stream sequence `before`.
    pub(crate) async fn elsewhere(&self, key: &str, before: u64, limit: u32) -> sqlx::Result<Vec<Row>> {
        neighbours::about_key_before(&self.pool, key, before, limit).await
    }

    /// Those of these flows that have had an event, or have started a flow, after this stream sequence.
    pub(crate) async fn changed_after(&self, flows: &[Uuid], stream_sequence: u64) -> sqlx::Result<Vec<Uuid>> {
        let query = sqlx::query_scalar(
            "select id from unnest($1) as wanted (id)
             where exists (select from observer.event where flow_id = id and stream_sequence > $2)
                 or exists (select from observer.link where started_by = id and stream_sequence > $2)",
        );
        query.bind(flows).bind(signed(stream_sequence)).fetch_all(&self.pool).await
    }

    pub(crate) async fn activity(&self, from_minute: i64, to_minute: i64) -> sqlx::Result<Vec<Activity>> {
        sqlx::query_as("select * from observer.activity where minute between $1 and $2 and count > 0 order by minute")
            .bind(from_minute)
            .bind(to_minute)
            .fetch_all(&self.pool)
            .await
    }

    /// The parts of the flows that are late, stuck or blocked by a dead letter. It reads only those flows.
    pub(crate) async fn overdue_parts(&self) -> sqlx::Result<Vec<PartCount>> {
        sqlx::query_as(
            "select c.kind, c.service, sum(f.parts)::bigint as parts, sum(f.parts_answered)::bigint as answered
             from observer.category c join observer.flow f on f.category = c.id
             where (c.state in ('late', 'stuck') or c.cause = 'dead_letter') and f.parts > 0 group by c.kind, c.service",
        )
        .fetch_all(&self.pool)
        .await
    }

    /// The flows that are not open and are known to have a dead letter.
    pub(crate) async fn closed_with_dead_letters(&self) -> sqlx::Result<Vec<FlowRecord>> {
        sqlx::query_as(
            "select * from observer.category c join observer.flow f on f.category = c.id
             where not c.is_open and c.cause is not null",
        )
        .fetch_all(&self.pool)
        .await
    }

    /// Flows whose state has changed with time, or whose parts are to be matched again.
    pub(crate) async fn due(&self, now: Timestamp, limit: i64) -> sqlx::Result<Vec<Uuid>> {
        let query = sqlx::query_scalar("select flow_id from observer.flow where due_at <= $1 order by due_at limit $2");
        query.bind(now.as_offset()).bind(limit).fetch_all(&self.pool).await
    }

    /// Flows to ask the services about. Half come from each end of the queue, so that a large backlog neither hides a new
    /// cause nor is starved by new ones.
    pub(crate) async fn to_explain(&self, now: Timestamp, limit: i64) -> sqlx::Result<Vec<Uuid>> {
        sqlx::query_scalar(
            "(select flow_id from observer.flow where explain_at <= $1 order by explain_at limit $2) union
             (select flow_id from observer.flow where explain_at <= $1 order by explain_at desc limit $2)",
        )
        .bind(now.as_offset())
        .bind(limit / 2)
        .fetch_all(&self.pool)
        .await
    }
}

pub(super) async fn flows_by_id(executor: impl PgExecutor<'_>, ids: &[Uuid]) -> sqlx::Result<Vec<FlowRecord>> {
    sqlx::query_as(
        "select * from observer.flow f join observer.category c on c.id = f.category where f.flow_id = any ($1)",
    )
    .bind(ids)
    .fetch_all(executor)
    .await
}
