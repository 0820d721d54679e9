//! Gives linked flows the events that were stored under the flow of their header: by an older build, or before their entry
//! event was declared.

use std::collections::BTreeSet;

use envelope::Metadata;
use flows::Kinds;
use flows::links::{Links, Placement};
use futures_util::TryStreamExt;
use sqlx::PgConnection;
use uuid::Uuid;

use super::events::{self, Row};
use super::{context, links, signed};

/// The messages that are placed at a time.
const CHUNK: u32 = 500;

/// Places the events of those of these flows that have started another unnoticed. Returns the flows that have changed, which
/// have to be derived again.
pub(super) async fn split(connection: &mut PgConnection, kinds: &Kinds, flows: &[Uuid]) -> sqlx::Result<Split> {
    let mut split = Split::default();
    for flow_id in with_unnoticed_links(connection, kinds, flows).await? {
        let mut rows = events::range(connection, flow_id, 0, CHUNK).await?;
        // A flow whose first event would leave it would lose its id.
        let first = rows.first().and_then(Row::metadata);
        if first.is_some_and(|first| Links::default().place(kinds, &first).flow_id != flow_id) {
            continue;
        }
        while let Some(last) = rows.last() {
            let next = last.stream_sequence + 1;
            place(connection, kinds, flow_id, &rows, &mut split).await?;
            rows = events::range(connection, flow_id, next, CHUNK).await?;
        }
    }
    let forget = sqlx::query("delete from observer.outline where flow_id = any ($1)");
    forget.bind(Vec::from_iter(&split.flows)).execute(connection).await?;
    Ok(split)
}

/// The changes that [`split`] has made.
#[derive(Debug, Default)]
pub(super) struct Split {
    pub(super) flows: BTreeSet<Uuid>,
    /// The context values of the events that have moved, under their new flows.
    pub(super) contexts: context::Values,
}

async fn with_unnoticed_links(
    connection: &mut PgConnection,
    kinds: &Kinds,
    flows: &[Uuid],
) -> sqlx::Result<BTreeSet<Uuid>> {
    let query = sqlx::query_as::<_, Row>(
        "select flow_id, stream_sequence, stored_at, cause_flow, headers, ''::bytea as body from observer.event
         where flow_id = any ($1) and cause_flow is null and (other_key is not null or position($2 in headers) > 0)",
    );
    let mut rows = query.bind(flows).bind(envelope::headers::CE_STARTEDBY.as_bytes()).fetch(connection);
    let mut found = BTreeSet::new();
    while let Some(row) = rows.try_next().await? {
        if row.metadata().is_some_and(|event| Links::default().place(kinds, &event).link.is_some()) {
            found.insert(row.flow_id);
        }
    }
    Ok(found)
}

/// Places those of a flow's rows that are still where their header puts them.
async fn place(
    connection: &mut PgConnection,
    kinds: &Kinds,
    flow_id: Uuid,
    rows: &[Row],
    split: &mut Split,
) -> sqlx::Result<()> {
    let mut unplaced: Vec<(u64, Metadata)> = Vec::new();
    for row in rows {
        let metadata = row.metadata().filter(|metadata| metadata.correlation_id == flow_id);
        unplaced.extend(metadata.map(|metadata| (row.stream_sequence, metadata)));
    }
    let events: Vec<(u64, &Metadata)> = unplaced.iter().map(|(sequence, metadata)| (*sequence, metadata)).collect();
    let placements = links::place(connection, kinds, &events).await?;
    for ((stream_sequence, mut metadata), placement) in unplaced.into_iter().zip(placements) {
        if placement == Placement::new(flow_id, None) {
            continue;
        }
        placement.apply(&mut metadata);
        sqlx::query(
            "update observer.event set flow_id = $3, cause_flow = $4, other_key = $5
             where flow_id = $1 and stream_sequence = $2",
        )
        .bind(flow_id)
        .bind(signed(stream_sequence))
        .bind(placement.flow_id)
        .bind(placement.cause_flow)
        .bind(events::other_key(&metadata))
        .execute(&mut *connection)
        .await?;
        split.flows.extend([flow_id, placement.flow_id]);
        split.flows.extend(placement.link.map(|link| link.started_by));
        split.contexts.add(&metadata);
    }
    Ok(())
}
