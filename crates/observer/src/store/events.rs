//! The table `event`: the messages of the stream, by flow.

use std::collections::{BTreeMap, BTreeSet};

use envelope::{Metadata, RawMessage, Timestamp, ids};
use flows::RecordedEvent;
use flows::links::Placement;
use futures_util::TryStreamExt;
use sqlx::{FromRow, PgConnection, PgExecutor};
use time::OffsetDateTime;
use uuid::Uuid;

use super::{signed, storable};

/// A flow with fewer messages is derived from all of them whenever it gets another. A longer one has an outline.
pub(super) const MESSAGES_MAX: usize = 1_000;
/// The versions of a dual-published event are committed together, so they are among this many neighbours.
const NEIGHBOURS: i64 = 100;

/// An event on its way into the table.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) stream_sequence: u64,
    pub(crate) stored_at: Timestamp,
    pub(crate) metadata: Metadata,
    pub(crate) raw: RawMessage,
}

/// An event as the table holds it.
#[derive(Debug, FromRow)]
pub(crate) struct Row {
    pub(crate) flow_id: Uuid,
    #[sqlx(try_from = "i64")]
    pub(crate) stream_sequence: u64,
    pub(super) stored_at: OffsetDateTime,
    pub(super) cause_flow: Option<Uuid>,
    headers: Vec<u8>,
    pub(crate) body: Vec<u8>,
}

impl Row {
    pub(crate) fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        str::from_utf8(&self.headers).unwrap_or_default().split('\n').filter_map(|line| line.split_once(": "))
    }

    /// The envelope as it was published.
    pub(crate) fn metadata(&self) -> Option<Metadata> {
        Metadata::from_headers(self.headers()).ok()
    }

    /// The event, in the flow that it belongs to.
    pub(crate) fn event(&self) -> Option<RecordedEvent> {
        let mut metadata = self.metadata()?;
        Placement::new(self.flow_id, self.cause_flow).apply(&mut metadata);
        Some(RecordedEvent::from_parts(self.stream_sequence, self.stored_at.into(), metadata, &self.body))
    }
}

/// The column `other_key` of an event that has been placed.
pub(super) fn other_key(metadata: &Metadata) -> Option<String> {
    (!ids::is_flow_of(metadata.correlation_id, &metadata.key)).then(|| storable(&metadata.key))
}

/// Inserts messages to which their placements have been applied.
pub(super) async fn insert(
    connection: &mut PgConnection,
    messages: &[Message],
    placements: &[Placement],
) -> sqlx::Result<()> {
    fn column<'a, T>(messages: &'a [Message], value: impl Fn(&'a Message) -> T) -> Vec<T> {
        messages.iter().map(value).collect()
    }
    let headers = |message: &Message| {
        // The client keeps headers in a hash map. Sorted, they read the same after a rebuild.
        let mut lines: Vec<_> = message.raw.headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        lines.sort_unstable();
        lines.join("\n").into_bytes()
    };
    sqlx::query(
        "insert into observer.event (flow_id, stream_sequence, event_id, stored_at, other_key, headers, body, cause_flow)
         select * from unnest($1, $2, $3, $4, $5, $6, $7, $8)",
    )
    .bind(column(messages, |message| message.metadata.correlation_id))
    .bind(column(messages, |message| signed(message.stream_sequence)))
    .bind(column(messages, |message| message.metadata.id))
    .bind(column(messages, |message| message.stored_at.as_offset()))
    .bind(column(messages, |message| other_key(&message.metadata)))
    .bind(column(messages, headers))
    .bind(column(messages, |message| message.raw.body.as_slice()))
    .bind(Vec::from_iter(placements.iter().map(|placement| placement.cause_flow)))
    .execute(connection)
    .await
    .map(drop)
}

/// Calls `take` with the first [`MESSAGES_MAX`] messages of each of these flows that has any, one flow at a time.
pub(super) async fn by_flow(
    executor: impl PgExecutor<'_>,
    flows: &[Uuid],
    mut take: impl FnMut(Uuid, Vec<Row>),
) -> sqlx::Result<()> {
    let mut rows = sqlx::query_as::<_, Row>(
        "select e.* from unnest($1) with ordinality as wanted (flow_id, place)
         cross join lateral (
             select flow_id, stream_sequence, stored_at, cause_flow, headers, body from observer.event
             where flow_id = wanted.flow_id order by stream_sequence limit $2
         ) e
         order by wanted.place",
    )
    .bind(flows)
    .bind(signed(MESSAGES_MAX as u64))
    .fetch(executor);
    let mut current: Vec<Row> = Vec::new();
    loop {
        let row = rows.try_next().await?;
        let flow_id = current.first().map(|first| first.flow_id);
        if let Some(flow_id) = flow_id.filter(|id| row.as_ref().is_none_or(|row| row.flow_id != *id)) {
            take(flow_id, std::mem::take(&mut current));
        }
        let Some(row) = row else { return Ok(()) };
        current.push(row);
    }
}

/// Up to `limit` messages of a flow, starting at the stream sequence `from`.
pub(super) async fn range(
    connection: &mut PgConnection,
    flow_id: Uuid,
    from: u64,
    limit: u32,
) -> sqlx::Result<Vec<Row>> {
    sqlx::query_as(
        "select * from observer.event where flow_id = $1 and stream_sequence >= $2 order by stream_sequence limit $3",
    )
    .bind(flow_id)
    .bind(signed(from))
    .bind(i64::from(limit))
    .fetch_all(connection)
    .await
}

/// The messages outside a range of a flow that are its events' copies, causes or other versions, in the order of the stream.
pub(super) async fn related(connection: &mut PgConnection, range: &[RecordedEvent]) -> sqlx::Result<Vec<Row>> {
    let (Some(first), Some(last)) = (range.first(), range.last()) else { return Ok(Vec::new()) };
    let named = range.iter().flat_map(|event| [Some(event.metadata.id), event.metadata.causation_id]);
    let ids: BTreeSet<Uuid> = named.flatten().collect();
    // `offset 0` makes the planner use the index of ids, not a scan of the flow for each id.
    let query = sqlx::query_as(
        "select e.* from unnest($2) as wanted (id)
         cross join lateral (select * from observer.event where event_id = wanted.id offset 0) e
         where e.flow_id = $1 and e.stream_sequence not between $3 and $4
         union all
         (select * from observer.event where flow_id = $1 and stream_sequence < $3 order by stream_sequence desc limit $5)
         union all
         (select * from observer.event where flow_id = $1 and stream_sequence > $4 order by stream_sequence limit $5)",
    );
    let query = query.bind(first.metadata.correlation_id).bind(Vec::from_iter(ids));
    let query = query.bind(signed(first.stream_sequence)).bind(signed(last.stream_sequence)).bind(NEIGHBOURS);
    Ok(distinct(query.fetch_all(connection).await?))
}

/// Each message once, in the order of the stream.
pub(super) fn distinct(rows: Vec<Row>) -> Vec<Row> {
    rows.into_iter().map(|row| (row.stream_sequence, row)).collect::<BTreeMap<_, _>>().into_values().collect()
}
