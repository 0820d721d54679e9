//! The queries behind [`flows::index`].

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use envelope::Timestamp;
use flows::display_name;
use flows::index::{EventCursor, EventPage, Filter, FlowCursor, FlowPage, IndexedEvent};
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use uuid::Uuid;

use super::read::Snapshot;
use super::{Category, ListPosition, Row, Store, signed, storable};
use crate::clock;

const PAGE_FLOWS: u16 = 2_000;
const PAGE_EVENTS: u16 = 1_000;
/// A page ends with the event that takes its bodies beyond this size.
const PAGE_BYTES: usize = 2 << 20;
/// Up to this many resting flows are never skipped. What the observer knows of them may be minutes old, and the caller can
/// check so few in a moment.
const FEW_RESTING: u64 = 1_000;

impl Store {
    pub(crate) async fn flow_page(&self, filter: &Filter, cursor: Option<FlowCursor>) -> sqlx::Result<FlowPage> {
        let mut snapshot = self.snapshot().await?;
        let mut page = FlowPage::default();
        let mut categories = snapshot.categories().await?;
        categories.retain(|it| it.category.matches(filter));
        let resting: u64 = categories.iter().filter(|it| it.category.rests()).map(|it| it.flows).sum();
        if filter.may_skip_resting && resting > FEW_RESTING {
            categories.retain(|it| !it.category.rests());
            page.resting = resting;
        }
        if cursor.is_none() && !filter.includes_earlier {
            let open = Vec::from_iter(categories.iter().filter(|it| it.category.is_open).map(|it| it.id));
            page.earlier = snapshot.count_spanning(&open, filter.since).await?;
        }

        let categories = Vec::from_iter(categories.iter().map(|it| it.id));
        let since = if filter.includes_earlier { clock::at(0) } else { filter.since };
        let (started_at, flow_id) = cursor.unwrap_or((clock::at(i64::MAX), Uuid::max()));
        let before = ListPosition { started_at, flow_id };
        let flows = snapshot.page(&categories, since, before, PAGE_FLOWS.into()).await?;
        page.next = flows.get(usize::from(PAGE_FLOWS) - 1).map(|last| (last.started_at.into(), last.flow_id));
        let (active, idle): (Vec<_>, Vec<_>) = flows.iter().partition(|flow| flow.ended_at() >= filter.since);
        page.earlier += idle.iter().filter(|flow| flow.category.is_open && !flow.category.rests()).count();
        let active = Vec::from_iter(active.iter().map(|flow| flow.flow_id));
        page.flows = snapshot.first_sequences(&active).await?;
        Ok(page)
    }

    pub(crate) async fn events_of_flows(
        &self,
        flows: &[Uuid],
        cursor: Option<EventCursor>,
        up_to: u64,
    ) -> sqlx::Result<EventPage> {
        let (flow_id, stream_sequence) = cursor.unwrap_or_default();
        let query = sqlx::query_as(
            "select e.* from (select distinct id from unnest($1) as given (id) where id >= $2 order by id) wanted
             cross join lateral (
                 select * from observer.event
                 where flow_id = wanted.id and stream_sequence <= $4
                     and stream_sequence > case when wanted.id = $2 then $3 else 0 end
                 order by stream_sequence limit $5
             ) e
             order by wanted.id, e.stream_sequence limit $5",
        );
        let query = query.bind(flows).bind(flow_id).bind(signed(stream_sequence)).bind(signed(up_to));
        event_page(query.bind(i64::from(PAGE_EVENTS)).fetch(&self.pool)).await
    }

    pub(crate) async fn events_about_key(
        &self,
        key: &str,
        cursor: Option<EventCursor>,
        up_to: u64,
    ) -> sqlx::Result<EventPage> {
        let (_, stream_sequence) = cursor.unwrap_or_default();
        let mut namesakes = self.started_with(key).await?;
        if namesakes.len() == 1 {
            namesakes.clear();
        }
        let query = sqlx::query_as(
            "(select * from observer.event where other_key = $1 and stream_sequence > $2 and stream_sequence <= $3
              order by stream_sequence limit $4)
             union all
             select * from observer.event where flow_id = any ($5) and other_key is null and stream_sequence > $2 and stream_sequence <= $3
             order by stream_sequence limit $4",
        );
        let query = query.bind(storable(key)).bind(signed(stream_sequence)).bind(signed(up_to));
        event_page(query.bind(i64::from(PAGE_EVENTS)).bind(namesakes).fetch(&self.pool)).await
    }

    /// The flows that a key has started, each with the name of its first event.
    pub(crate) async fn first_events_of_key(&self, key: &str) -> sqlx::Result<BTreeMap<Uuid, String>> {
        let query = sqlx::query_as::<_, Row>(
            "select e.* from unnest($1::uuid[]) as wanted (id) cross join lateral (
                 select * from observer.event where flow_id = wanted.id order by stream_sequence limit 1
             ) e",
        );
        let rows = query.bind(self.started_with(key).await?).fetch_all(&self.pool).await?;
        Ok(rows.iter().filter_map(|row| Some((row.flow_id, row.metadata()?.event_type.qualified_name()))).collect())
    }
}

impl Snapshot {
    /// The number of flows in these categories that began before `time`, and have had an event since.
    async fn count_spanning(&mut self, categories: &[i64], time: Timestamp) -> sqlx::Result<usize> {
        let query = sqlx::query_scalar::<_, i64>(
            "select count(*) from observer.flow
             where category = any ($1) and started_at < $2 and started_at + duration_ms * interval '1 ms' >= $2",
        );
        let count = query.bind(categories).bind(time.as_offset()).fetch_one(&mut *self.0).await?;
        Ok(usize::try_from(count).unwrap_or(usize::MAX))
    }

    async fn first_sequences(&mut self, flows: &[Uuid]) -> sqlx::Result<Vec<(u64, Uuid)>> {
        let query = sqlx::query_as::<_, (i64, Uuid)>(
            "select e.stream_sequence, wanted.id from unnest($1) as wanted (id) cross join lateral (
                 select stream_sequence from observer.event where flow_id = wanted.id order by stream_sequence limit 1
             ) e",
        );
        let rows = query.bind(flows).fetch_all(&mut *self.0).await?;
        Ok(rows.into_iter().map(|(sequence, flow_id)| (sequence.unsigned_abs(), flow_id)).collect())
    }
}

impl Category {
    fn matches(&self, filter: &Filter) -> bool {
        let has = |name: &String| self.events.iter().any(|event| event == name || display_name(event) == *name);
        let is_covered = self.kind.is_none() && self.events.iter().any(|it| filter.covering_events.contains(it));
        filter.states.contains(&self.state)
            && (self.anomalous || !filter.anomalous)
            && filter.event.as_ref().is_none_or(has)
            && !is_covered
    }

    fn rests(&self) -> bool {
        matches!(self.timely_cause(), Some("request" | "scheduled" | "linked"))
    }
}

async fn event_page(mut rows: BoxStream<'_, sqlx::Result<Row>>) -> sqlx::Result<EventPage> {
    let mut page = EventPage::default();
    let mut bytes = 0;
    while let Some(row) = rows.try_next().await? {
        bytes += row.body.len();
        page.events.push(IndexedEvent {
            flow_id: row.flow_id,
            cause_flow: row.cause_flow,
            stream_sequence: row.stream_sequence,
            stored_at: row.stored_at.into(),
            headers: row.headers().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            body: STANDARD.encode(&row.body),
        });
        if page.events.len() == usize::from(PAGE_EVENTS) || bytes > PAGE_BYTES {
            page.next = Some((row.flow_id, row.stream_sequence));
            break;
        }
    }
    Ok(page)
}
