//! The tables `link` and `moved_event`, which remember what [`flows::links`] has decided.

use std::collections::{BTreeSet, HashMap};

use envelope::{Metadata, Timestamp, ids};
use flows::Kinds;
use flows::index::Relations;
use flows::links::{Link, Links, Placement};
use sqlx::types::Json;
use sqlx::{PgConnection, PgExecutor};
use uuid::Uuid;

use super::read::Snapshot;
use super::{FlowRecord, ListPosition, Store, signed};

/// The flow of each event whose header names another, by the event's id.
#[derive(Debug, Default)]
pub(crate) struct Moved(HashMap<Uuid, Uuid>);

impl Moved {
    /// The flow of an event that a service has reported with the flow of its header.
    pub(crate) fn flow_of(&self, event_id: Uuid, header_flow: Option<Uuid>) -> Option<Uuid> {
        self.0.get(&event_id).copied().or(header_flow)
    }
}

/// Decides the flow of each of these events, and stores the decisions that later events depend on.
///
/// The events come in the order of the stream, each with its stream sequence and its headers as they were published.
pub(super) async fn place(
    connection: &mut PgConnection,
    kinds: &Kinds,
    events: &[(u64, &Metadata)],
) -> sqlx::Result<Vec<Placement>> {
    let mut links = restore(connection, events).await?;
    let mut placements = Vec::with_capacity(events.len());
    let mut moved = MovedRows::default();
    let mut new_links = LinkRows::default();
    for &(stream_sequence, metadata) in events {
        let placement = links.place(kinds, metadata);
        if placement.flow_id != metadata.correlation_id {
            moved.push(placement.flow_id, stream_sequence, metadata);
        }
        if let Some(link) = &placement.link {
            new_links.push(stream_sequence, link.clone());
        }
        placements.push(placement);
    }
    moved.insert(connection).await?;
    new_links.insert(connection).await?;
    Ok(placements)
}

/// The earlier decisions that these events can depend on.
async fn restore(connection: &mut PgConnection, events: &[(u64, &Metadata)]) -> sqlx::Result<Links> {
    let mut links = Links::default();
    let any_link = sqlx::query_scalar::<_, bool>("select exists (select from observer.link)");
    if !any_link.fetch_one(&mut *connection).await? {
        return Ok(links);
    }
    let causes: Vec<Uuid> = events.iter().filter_map(|(_, event)| event.causation_id).collect();
    let mut flows = BTreeSet::new();
    for (event_id, flow_id) in moved(&mut *connection, &causes).await?.0 {
        links.restore(event_id, flow_id);
        flows.insert(flow_id);
    }
    for (_, event) in events {
        flows.extend([event.correlation_id, ids::flow(&event.key)]);
        flows.extend(event.started_by());
    }
    for link in starters(connection, &Vec::from_iter(flows)).await? {
        links.add(&link);
    }
    Ok(links)
}

async fn starters(executor: impl PgExecutor<'_>, flows: &[Uuid]) -> sqlx::Result<Vec<Json<Link>>> {
    // An event may not show the kind of its key, so the links of the flows' namesakes are read too.
    let wanted: BTreeSet<(Uuid, Uuid)> = flows.iter().map(|flow| ids::namesakes(*flow).into_inner()).collect();
    let (firsts, lasts): (Vec<Uuid>, Vec<Uuid>) = wanted.into_iter().unzip();
    let query = sqlx::query_scalar(
        "select l.content from unnest($1::uuid[], $2::uuid[]) as wanted (first, last)
         cross join lateral (select content, stream_sequence from observer.link where flow_id between first and last offset 0) l
         order by l.stream_sequence",
    );
    query.bind(firsts).bind(lasts).fetch_all(executor).await
}

async fn moved(executor: impl PgExecutor<'_>, events: &[Uuid]) -> sqlx::Result<Moved> {
    let query = sqlx::query_as::<_, (Uuid, Uuid)>(
        "select event_id, flow_id from observer.moved_event where event_id = any ($1)",
    );
    Ok(Moved(query.bind(events).fetch_all(executor).await?.into_iter().collect()))
}

/// Deletes the links of these flows that no stored flow needs any more.
pub(super) async fn delete_unused(connection: &mut PgConnection, flows: &[Uuid]) -> sqlx::Result<()> {
    sqlx::query(
        "with started as (
             delete from observer.link l where l.flow_id = any ($1)
                 and not exists (select from observer.flow f where f.flow_id = l.started_by)
         )
         delete from observer.link l where l.started_by = any ($1) and l.flow_id <> all ($1)
             and not exists (select from observer.flow f where f.flow_id = l.flow_id)",
    )
    .bind(flows)
    .execute(connection)
    .await
    .map(drop)
}

impl Store {
    pub(crate) async fn moved(&self, events: &[Uuid]) -> sqlx::Result<Moved> {
        moved(&self.pool, events).await
    }

    /// The links that started these flows.
    pub(crate) async fn starters(&self, flows: &[Uuid]) -> sqlx::Result<Links> {
        let mut links = Links::default();
        for link in starters(&self.pool, flows).await? {
            links.add(&link);
        }
        Ok(links)
    }

    /// The first links to the flows that a flow has started, and the number of all.
    pub(crate) async fn started(&self, flow_id: Uuid, limit: u32) -> sqlx::Result<(Vec<Link>, u64)> {
        let query = sqlx::query_as::<_, (Json<Link>, i64)>(
            "select content, count(*) over () from observer.link where started_by = $1 order by stream_sequence limit $2",
        );
        let rows = query.bind(flow_id).bind(i64::from(limit)).fetch_all(&self.pool).await?;
        let count = rows.first().map_or(0, |(_, count)| count.unsigned_abs());
        Ok((rows.into_iter().map(|(link, _)| link.0).collect(), count))
    }

    /// All that is needed to place the services' reports about these flows, and the linked flows that are not open.
    pub(crate) async fn links_for_survey(&self, flows: &[Uuid]) -> sqlx::Result<(Links, Vec<Uuid>)> {
        let relations = self.relations(flows).await?;
        let mut links = Links::default();
        relations.restore(&mut links);
        Ok((links, relations.finished))
    }

    pub(crate) async fn relations(&self, flows: &[Uuid]) -> sqlx::Result<Relations> {
        let query = sqlx::query_as::<_, (Json<Link>, Option<String>, Option<bool>)>(
            "select l.content, f.key, c.is_open from (
                 select * from observer.link where flow_id = any ($1)
                 union select * from observer.link where started_by = any ($1)
                 union select * from observer.link where header_flow = any ($1)
             ) l
             left join observer.flow f using (flow_id) left join observer.category c on c.id = f.category
             order by l.stream_sequence",
        );
        let mut relations = Relations::default();
        let rows = query.bind(flows).fetch_all(&self.pool).await?;
        if rows.is_empty() {
            return Ok(relations);
        }
        for (Json(mut link), key, is_open) in rows {
            link.key = key.unwrap_or_else(|| link.flow_id.to_string());
            if is_open != Some(true) {
                relations.finished.push(link.flow_id);
            }
            relations.links.push(link);
        }
        let query = sqlx::query_as::<_, (Uuid, Uuid)>(
            "select event_id, flow_id from observer.moved_event where flow_id = any ($1)
             union all select event_id, flow_id from observer.moved_event where header_flow = any ($1)",
        );
        relations.moved = query.bind(flows).fetch_all(&self.pool).await?;
        Ok(relations)
    }

    /// The flows that the headers of this flow's events name, and the flow itself.
    pub(crate) async fn header_flows(&self, flow_id: Uuid) -> sqlx::Result<Vec<Uuid>> {
        let query =
            sqlx::query_scalar("select $1 union select header_flow from observer.moved_event where flow_id = $1");
        query.bind(flow_id).fetch_all(&self.pool).await
    }
}

impl Snapshot {
    /// Like [`Snapshot::page`], for the flows that one flow has started and that have this context value, if one is given.
    pub(crate) async fn page_started_by(
        &mut self,
        starter: Uuid,
        context: Option<&str>,
        categories: &[i64],
        since: Timestamp,
        before: ListPosition,
        limit: i64,
    ) -> sqlx::Result<Vec<FlowRecord>> {
        sqlx::query_as(
            "select f.*, c.* from observer.flow f join observer.category c on c.id = f.category
             where f.flow_id = any (array(select flow_id from observer.link where started_by = $1))
                 and ($2::text is null or exists (select from observer.flow_context x where (x.flow_id, x.pair) = (f.flow_id, $2)))
                 and f.category = any ($3) and f.started_at >= $4 and (f.started_at, f.flow_id) < ($5, $6)
             order by f.started_at desc, f.flow_id desc limit $7",
        )
        .bind(starter)
        .bind(context)
        .bind(categories)
        .bind(since.as_offset())
        .bind(before.started_at.as_offset())
        .bind(before.flow_id)
        .bind(limit)
        .fetch_all(&mut *self.0)
        .await
    }
}

/// New rows of `moved_event`, by column.
#[derive(Default)]
struct MovedRows {
    flows: Vec<Uuid>,
    sequences: Vec<i64>,
    events: Vec<Uuid>,
    header_flows: Vec<Uuid>,
}

impl MovedRows {
    fn push(&mut self, flow_id: Uuid, stream_sequence: u64, metadata: &Metadata) {
        self.flows.push(flow_id);
        self.sequences.push(signed(stream_sequence));
        self.events.push(metadata.id);
        self.header_flows.push(metadata.correlation_id);
    }

    async fn insert(self, connection: &mut PgConnection) -> sqlx::Result<()> {
        if self.flows.is_empty() {
            return Ok(());
        }
        // An older build empties the read model without knowing this table, so a row may be there already.
        let insert = sqlx::query(
            "insert into observer.moved_event (flow_id, stream_sequence, event_id, header_flow)
             select * from unnest($1, $2, $3, $4)
             on conflict (flow_id, stream_sequence) do update
                 set event_id = excluded.event_id, header_flow = excluded.header_flow",
        );
        let insert = insert.bind(self.flows).bind(self.sequences).bind(self.events).bind(self.header_flows);
        insert.execute(connection).await.map(drop)
    }
}

/// New rows of `link`, by column.
#[derive(Default)]
struct LinkRows {
    sequences: Vec<i64>,
    contents: Vec<Json<Link>>,
}

impl LinkRows {
    fn push(&mut self, stream_sequence: u64, mut link: Link) {
        link.key.clear();
        self.sequences.push(signed(stream_sequence));
        self.contents.push(Json(link));
    }

    async fn insert(self, connection: &mut PgConnection) -> sqlx::Result<()> {
        if self.contents.is_empty() {
            return Ok(());
        }
        let insert = sqlx::query(
            "insert into observer.link (flow_id, started_by, header_flow, stream_sequence, content)
             select (content ->> 'flow_id')::uuid, (content ->> 'started_by')::uuid, (content ->> 'header_flow')::uuid,
                    stream_sequence, content
             from unnest($1, $2) as new (stream_sequence, content)
             on conflict do nothing",
        );
        insert.bind(self.sequences).bind(self.contents).execute(connection).await.map(drop)
    }
}
