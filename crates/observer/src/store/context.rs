//! Finds flows by the context values of their events.

use std::collections::BTreeSet;

use envelope::{FlowContext, Metadata, Timestamp};
use sqlx::PgConnection;
use uuid::Uuid;

use super::read::Snapshot;
use super::{FlowRecord, ListPosition};

/// The context values of some events, each as its flow and `name=value`.
#[derive(Debug, Default)]
pub(super) struct Values(BTreeSet<(Uuid, String)>);

impl Values {
    pub(super) fn add(&mut self, metadata: &Metadata) {
        let context = FlowContext::of(metadata);
        // Another producer's value may be too long for an index, which must not stop the observer.
        if context.check().is_ok() {
            self.0.extend(context.iter().map(|(name, value)| (metadata.correlation_id, format!("{name}={value}"))));
        }
    }
}

/// Records these values. Their flows must have been derived.
pub(super) async fn insert(connection: &mut PgConnection, values: Values) -> sqlx::Result<()> {
    if values.0.is_empty() {
        return Ok(());
    }
    let (flows, pairs): (Vec<Uuid>, Vec<String>) = values.0.into_iter().unzip();
    let insert = sqlx::query(
        "insert into observer.flow_context as x (flow_id, pair, started_at)
         select new.flow_id, new.pair, f.started_at from unnest($1, $2) as new (flow_id, pair)
         cross join lateral (select started_at from observer.flow where flow_id = new.flow_id offset 0) f
         on conflict (flow_id, pair) do update set started_at = excluded.started_at where x.started_at <> excluded.started_at",
    );
    insert.bind(flows).bind(pairs).execute(connection).await.map(drop)
}

impl Snapshot {
    /// Like [`Snapshot::page`], for the flows that have this `name=value`. With rare categories it may read all such flows.
    pub(crate) async fn page_in_context(
        &mut self,
        pair: &str,
        categories: &[i64],
        since: Timestamp,
        before: ListPosition,
        limit: i64,
    ) -> sqlx::Result<Vec<FlowRecord>> {
        sqlx::query_as(
            "select f.*, c.* from observer.flow_context x
             join observer.flow f using (flow_id, started_at) join observer.category c on c.id = f.category
             where x.pair = $1 and f.category = any ($2) and x.started_at >= $3 and (x.started_at, x.flow_id) < ($4, $5)
             order by x.started_at desc, x.flow_id desc limit $6",
        )
        .bind(pair)
        .bind(categories)
        .bind(since.as_offset())
        .bind(before.started_at.as_offset())
        .bind(before.flow_id)
        .bind(limit)
        .fetch_all(&mut *self.0)
        .await
    }
}
