//! The table `event`: the messages of the stream, by flow.

use envelope::{Metadata, RawMessage, Timestamp, ids};
use flows::RecordedEvent;
use futures_util::TryStreamExt;
use sqlx::{FromRow, PgConnection, PgExecutor};
use time::OffsetDateTime;
use uuid::Uuid;

use super::{signed, storable};

/// The messages that are read of one flow. A flow is derived again from all of them whenever it gets another.
pub(crate) const MESSAGES_MAX: usize = 1_000;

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
    flow_id: Uuid,
    #[sqlx(try_from = "i64")]
    pub(crate) stream_sequence: u64,
    stored_at: OffsetDateTime,
    headers: Vec<u8>,
    pub(crate) body: Vec<u8>,
}

impl Row {
    pub(crate) fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        str::from_utf8(&self.headers).unwrap_or_default().split('\n').filter_map(|line| line.split_once(": "))
    }

    pub(crate) fn event(&self) -> Option<RecordedEvent> {
        let metadata = Metadata::from_headers(self.headers()).ok()?;
        Some(RecordedEvent::from_parts(self.stream_sequence, self.stored_at.into(), metadata, &self.body))
    }
}

pub(super) async fn insert(connection: &mut PgConnection, messages: &[Message]) -> sqlx::Result<()> {
    fn column<'a, T>(messages: &'a [Message], value: impl Fn(&'a Message) -> T) -> Vec<T> {
        messages.iter().map(value).collect()
    }
    let other_key = |Message { metadata, .. }: &Message| {
        (ids::flow(&metadata.key) != metadata.correlation_id).then(|| storable(&metadata.key))
    };
    let headers = |message: &Message| {
        // The client keeps headers in a hash map. Sorted, they read the same after a rebuild.
        let mut lines: Vec<_> = message.raw.headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        lines.sort_unstable();
        lines.join("\n").into_bytes()
    };
    sqlx::query(
        "insert into observer.event (flow_id, stream_sequence, event_id, stored_at, other_key, headers, body)
         select * from unnest($1, $2, $3, $4, $5, $6, $7)",
    )
    .bind(column(messages, |message| message.metadata.correlation_id))
    .bind(column(messages, |message| signed(message.stream_sequence)))
    .bind(column(messages, |message| message.metadata.id))
    .bind(column(messages, |message| message.stored_at.as_offset()))
    .bind(column(messages, other_key))
    .bind(column(messages, headers))
    .bind(column(messages, |message| message.raw.body.as_slice()))
    .execute(connection)
    .await
    .map(drop)
}

/// Calls `take` with the events of each of these flows that has any. Only one flow's events are in memory at a time.
pub(super) async fn by_flow(
    executor: impl PgExecutor<'_>,
    flows: &[Uuid],
    mut take: impl FnMut(Uuid, Vec<Row>),
) -> sqlx::Result<()> {
    let mut rows = sqlx::query_as::<_, Row>(
        "select e.* from unnest($1) with ordinality as wanted (flow_id, place)
         cross join lateral (
             select flow_id, stream_sequence, stored_at, headers, body from observer.event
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
