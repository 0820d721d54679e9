//! One page of a flow's messages. A cursor is the stream sequence at which a page starts.

use flows::RecordedEvent;
use sqlx::PgConnection;
use uuid::Uuid;

use super::{Row, Store, events, signed};

/// Consecutive messages of a flow.
#[derive(Debug)]
pub(crate) struct MessagePage {
    /// In the order of the stream.
    pub(crate) rows: Vec<Row>,
    /// The messages of other pages that are their copies, causes or other versions.
    pub(crate) related: Vec<Row>,
    /// The events of both.
    pub(crate) events: Vec<RecordedEvent>,
    pub(crate) previous: Option<u64>,
    pub(crate) next: Option<u64>,
    /// The page that ends with the flow's last message, unless it is this one.
    pub(crate) last: Option<u64>,
}

impl Store {
    pub(crate) async fn messages(&self, flow_id: Uuid, cursor: u64, limit: u32) -> sqlx::Result<MessagePage> {
        let connection = &mut *self.pool.acquire().await?;
        let mut rows = events::range(connection, flow_id, cursor, limit + 1).await?;
        let next = rows.get(limit as usize).map(|row| row.stream_sequence);
        rows.truncate(limit as usize);
        let previous = if cursor > 0 { page_before(connection, flow_id, cursor, limit).await? } else { None };
        let last = if next.is_some() { page_before(connection, flow_id, u64::MAX, limit).await? } else { None };
        let mut events: Vec<RecordedEvent> = rows.iter().filter_map(Row::event).collect();
        let is_partial = previous.or(next).is_some();
        let related = if is_partial { events::related(connection, &events).await? } else { Vec::new() };
        events.extend(related.iter().filter_map(Row::event));
        Ok(MessagePage { rows, related, events, previous, next, last })
    }

    /// The cursor of a page that has this event: of the first page if that has it.
    pub(crate) async fn cursor_of(&self, flow_id: Uuid, event_id: Uuid, limit: u32) -> sqlx::Result<u64> {
        let query = sqlx::query_scalar::<_, Option<i64>>(
            "select min(e.stream_sequence) from (select flow_id, stream_sequence from observer.event where event_id = $2 offset 0) e
             where e.flow_id = $1
             having min(e.stream_sequence) >= (
                 select stream_sequence from observer.event where flow_id = $1 order by stream_sequence offset $3 limit 1
             )",
        );
        let found = query.bind(flow_id).bind(event_id).bind(i64::from(limit)).fetch_optional(&self.pool).await?;
        Ok(found.flatten().map_or(0, i64::unsigned_abs))
    }
}

/// The cursor of the page that ends just before the stream sequence `end`.
async fn page_before(connection: &mut PgConnection, flow_id: Uuid, end: u64, limit: u32) -> sqlx::Result<Option<u64>> {
    let query = sqlx::query_scalar::<_, Option<i64>>(
        "select min(stream_sequence) from (
             select stream_sequence from observer.event where flow_id = $1 and stream_sequence < $2
             order by stream_sequence desc limit $3
         ) page",
    );
    let cursor = query.bind(flow_id).bind(signed(end)).bind(i64::from(limit)).fetch_one(connection).await?;
    Ok(cursor.map(i64::unsigned_abs))
}
