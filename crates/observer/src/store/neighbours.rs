//! The events of other flows that a flow's state depends on: those with which it has started flows, and those about its key.

use std::collections::HashMap;

use envelope::{Timestamp, ids};
use flows::RecordedEvent;
use flows::links::Link;
use sqlx::types::Json;
use sqlx::{PgConnection, PgExecutor};
use uuid::Uuid;

use super::{Row, signed, storable};

/// The most messages about a flow's key that fill the gaps in its sequence.
const ABOUT_KEY_MAX: u32 = 1_000;

/// For each of these flows, one event of each name with which it has started another.
///
/// They are made from the links, because a step stays answered when the flow that answered it has expired.
pub(super) async fn starts(
    connection: &mut PgConnection,
    flows: &[Uuid],
    now: Timestamp,
) -> sqlx::Result<HashMap<Uuid, Vec<RecordedEvent>>> {
    let query = sqlx::query_scalar::<_, Json<Link>>(
        "select distinct on (started_by, content ->> 'event') content from observer.link where started_by = any ($1)",
    );
    let mut starts: HashMap<Uuid, Vec<RecordedEvent>> = HashMap::new();
    for Json(link) in query.bind(flows).fetch_all(connection).await? {
        starts.entry(link.started_by).or_default().extend(link.stand_in(now));
    }
    Ok(starts)
}

/// The latest messages about a flow's key that are in other flows.
pub(super) async fn about_key(connection: &mut PgConnection, flow_id: Uuid, key: &str) -> sqlx::Result<Vec<Row>> {
    let mut rows = about_key_before(&mut *connection, key, u64::MAX, ABOUT_KEY_MAX).await?;
    // User 1 and order 1 take their sequence numbers from one counter.
    let mut namesakes = started_with(&mut *connection, key).await?;
    namesakes.retain(|other| *other != flow_id);
    for other in namesakes {
        let query = sqlx::query_as(
            "select * from observer.event where flow_id = $1 and other_key is null order by stream_sequence desc limit $2",
        );
        rows.extend(query.bind(other).bind(i64::from(ABOUT_KEY_MAX)).fetch_all(&mut *connection).await?);
    }
    Ok(rows)
}

/// The flows that a key has started. For an id, that flow if it is stored.
pub(super) async fn started_with(executor: impl PgExecutor<'_>, name: &str) -> sqlx::Result<Vec<Uuid>> {
    let ids = name.parse().map_or_else(|_| ids::namesakes(ids::flow(name)), |id: Uuid| id..=id);
    let query =
        sqlx::query_scalar("select flow_id from observer.flow where flow_id between $1 and $2 order by flow_id");
    query.bind(ids.start()).bind(ids.end()).fetch_all(executor).await
}

/// Up to `limit` messages about a key in flows that it has not started, before the stream sequence `before`, the latest first.
pub(super) async fn about_key_before(
    executor: impl PgExecutor<'_>,
    key: &str,
    before: u64,
    limit: u32,
) -> sqlx::Result<Vec<Row>> {
    sqlx::query_as(
        "select * from observer.event where other_key = $1 and stream_sequence < $2
         order by stream_sequence desc limit $3",
    )
    .bind(storable(key))
    .bind(signed(before))
    .bind(i64::from(limit))
    .fetch_all(executor)
    .await
}
