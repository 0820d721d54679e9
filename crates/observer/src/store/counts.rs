//! Counts the flows of a list where the categories' own counts do not tell, and finds the page before one.

use std::ops::Range;

use time::OffsetDateTime;
use uuid::Uuid;

use super::ListPosition;
use super::read::Snapshot;

/// The flows of a list, whenever they started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) categories: &'a [i64],
    pub(crate) started_by: Option<Uuid>,
    /// `name=value`.
    pub(crate) context: Option<&'a str>,
}

/// The positions of a scope (`$1` to `$3`) in a range (`$4` to `$7`). Only one of the three sources applies.
macro_rules! positions {
    () => {
        "select started_at, flow_id from (
             select started_at, flow_id from observer.flow where $2::uuid is null and $3::text is null and category = any ($1)
             union all
             select x.started_at, x.flow_id from observer.flow_context x join observer.flow f using (flow_id, started_at)
             where $2::uuid is null and x.pair = $3 and f.category = any ($1)
             union all
             select f.started_at, f.flow_id from observer.flow f
             where f.flow_id = any (array(select flow_id from observer.link where started_by = $2)) and f.category = any ($1)
                 and ($3::text is null or exists (select from observer.flow_context x where (x.flow_id, x.pair) = (f.flow_id, $3)))
         ) scope
         where (started_at, flow_id) >= ($4, $5) and (started_at, flow_id) < ($6, $7)"
    };
}

impl Snapshot {
    /// The number of flows in a range, or `None` if there are more than `most`.
    pub(crate) async fn count(
        &mut self,
        scope: Scope<'_>,
        range: Range<ListPosition>,
        most: u32,
    ) -> sqlx::Result<Option<u64>> {
        let select = concat!("select count(*) from (", positions!(), " limit $8 + 1) counted");
        let count = self.query::<(i64,)>(select, scope, range, most).await?.map_or(0, |(count,)| count.unsigned_abs());
        Ok(Some(count).filter(|count| *count <= u64::from(most)))
    }

    /// The position of the oldest flow in a range after the `skipped` oldest.
    pub(crate) async fn position_after(
        &mut self,
        scope: Scope<'_>,
        range: Range<ListPosition>,
        skipped: u32,
    ) -> sqlx::Result<Option<ListPosition>> {
        let select = concat!(positions!(), " order by started_at, flow_id offset $8 limit 1");
        let found = self.query::<(OffsetDateTime, Uuid)>(select, scope, range, skipped).await?;
        Ok(found.map(|(started_at, flow_id)| ListPosition { started_at: started_at.into(), flow_id }))
    }

    async fn query<T>(
        &mut self,
        select: &'static str,
        scope: Scope<'_>,
        range: Range<ListPosition>,
        number: u32,
    ) -> sqlx::Result<Option<T>>
    where
        T: for<'r> sqlx::FromRow<'r, sqlx::postgres::PgRow> + Send + Unpin,
    {
        sqlx::query_as(select)
            .bind(scope.categories)
            .bind(scope.started_by)
            .bind(scope.context)
            .bind(range.start.started_at.as_offset())
            .bind(range.start.flow_id)
            .bind(range.end.started_at.as_offset())
            .bind(range.end.flow_id)
            .bind(i64::from(number))
            .fetch_optional(&mut *self.0)
            .await
    }
}
