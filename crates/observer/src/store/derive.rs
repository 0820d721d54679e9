//! Derives flows from their stored events: a short one from all of them, a long one from its outline and a sample.
//!
//! A new event therefore costs the same time and memory in a flow of any length.

use envelope::Timestamp;
use flows::{Kinds, Outline, RecordedEvent, Timeline};
use sqlx::PgConnection;
use uuid::Uuid;

use super::events::{self, MESSAGES_MAX, Row};
use super::signed;

/// The messages that are added to an outline at a time.
const CHUNK: u32 = 500;
/// The latest messages in a long flow's sample, so that the services are asked about them too.
const LATEST: i64 = 200;

/// The current state of a flow, derived from its events.
#[derive(Debug)]
pub(crate) struct Derived {
    /// Without bodies. Of a long flow it has the first and latest events, and those that decide its state.
    pub(crate) timeline: Timeline,
    pub(crate) event_count: u64,
}

/// The outline of a flow's messages up to `read_to`.
#[derive(Debug)]
pub(super) struct Outlined {
    flow_id: Uuid,
    read_to: u64,
    outline: Outline,
}

/// Calls `take` with each of these distinct flows that has events, and returns the outlines that have advanced.
pub(super) async fn each(
    connection: &mut PgConnection,
    flows: &[Uuid],
    kinds: &Kinds,
    now: Timestamp,
    mut take: impl FnMut(Derived),
) -> sqlx::Result<Vec<Outlined>> {
    let (mut long, mut advanced) = (Vec::new(), Vec::new());
    events::by_flow(&mut *connection, flows, |flow_id, rows| {
        if rows.len() == MESSAGES_MAX {
            long.push(flow_id);
        } else if let Some(timeline) = Timeline::of(flow_id, without_bodies(&rows), kinds, now) {
            take(Derived { event_count: timeline.facts.len() as u64, timeline });
        }
    })
    .await?;
    for flow_id in long {
        let mut flow = Outlined::load(connection, flow_id).await?;
        let has_advanced = flow.catch_up(connection).await?;
        let sample = flow.sample(connection).await?;
        if let Some(timeline) = flow.outline.timeline(flow_id, sample, kinds, now) {
            take(Derived { timeline, event_count: flow.outline.event_count() });
        }
        advanced.extend(has_advanced.then_some(flow));
    }
    Ok(advanced)
}

impl Outlined {
    /// The stored outline, or an empty one when there is none that agrees with the stored events.
    async fn load(connection: &mut PgConnection, flow_id: Uuid) -> sqlx::Result<Self> {
        let query = sqlx::query_as::<_, (i64, Vec<u8>)>(
            "select o.read_to, o.content from observer.outline o
             join observer.event e on (e.flow_id, e.stream_sequence, e.stored_at) = (o.flow_id, o.read_to, o.stored_at)
             where o.flow_id = $1
                 and o.first_sequence = (select min(stream_sequence) from observer.event where flow_id = $1)",
        );
        let stored = query.bind(flow_id).fetch_optional(connection).await?;
        let stored = stored
            .and_then(|(read_to, content)| Some((read_to.unsigned_abs(), serde_json::from_slice(&content).ok()?)));
        let (read_to, outline) = stored.unwrap_or_default();
        Ok(Self { flow_id, read_to, outline })
    }

    /// Adds the messages after `read_to`, and returns whether there were any.
    async fn catch_up(&mut self, connection: &mut PgConnection) -> sqlx::Result<bool> {
        let before = self.read_to;
        loop {
            let rows = events::range(connection, self.flow_id, self.read_to + 1, CHUNK).await?;
            let Some(last) = rows.last() else { return Ok(self.read_to > before) };
            let new = without_bodies(&rows);
            let mut earlier = events::related(connection, &new).await?;
            earlier.retain(|row| row.stream_sequence <= self.read_to);
            self.outline.add(&without_bodies(&earlier), &new);
            self.read_to = last.stream_sequence;
        }
    }

    async fn sample(&self, connection: &mut PgConnection) -> sqlx::Result<Vec<RecordedEvent>> {
        let query = sqlx::query_as(
            "(select * from observer.event where flow_id = $1 order by stream_sequence limit $2)
             union all
             select * from observer.event where flow_id = $1 and stream_sequence = any ($3)
             union all
             (select * from observer.event where flow_id = $1 and stream_sequence <= $4 order by stream_sequence desc limit $5)",
        );
        let milestones: Vec<i64> = self.outline.milestones().into_iter().map(signed).collect();
        let query = query.bind(self.flow_id).bind(signed(MESSAGES_MAX as u64)).bind(milestones);
        let rows = query.bind(signed(self.outline.last_sequence())).bind(LATEST).fetch_all(connection).await?;
        Ok(without_bodies(&events::distinct(rows)))
    }

    pub(super) async fn save(&self, connection: &mut PgConnection) -> sqlx::Result<()> {
        sqlx::query(
            "insert into observer.outline (flow_id, first_sequence, read_to, stored_at, content)
             select $1, (select min(stream_sequence) from observer.event where flow_id = $1), $2, stored_at, $3
             from observer.event where flow_id = $1 and stream_sequence = $2
             on conflict (flow_id) do update set first_sequence = excluded.first_sequence, read_to = excluded.read_to,
                 stored_at = excluded.stored_at, content = excluded.content",
        )
        .bind(self.flow_id)
        .bind(signed(self.read_to))
        .bind(serde_json::to_vec(&self.outline).map_err(|error| sqlx::Error::Encode(error.into()))?)
        .execute(connection)
        .await
        .map(drop)
    }
}

fn without_bodies(rows: &[Row]) -> Vec<RecordedEvent> {
    rows.iter().filter_map(Row::event).map(RecordedEvent::without_body).collect()
}
