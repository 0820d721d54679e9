//! Derives flows from their stored events: a short one from all of them, a long one from its outline and a sample.
//!
//! A new event therefore costs the same time and memory in a flow of any length. The parts of a long flow can be matched only on
//! all its events, so a new event only schedules that, after a pause that grows with the flow.

use std::collections::BTreeMap;

use envelope::{Timestamp, ids};
use flows::{Kinds, Outline, RecordedEvent, Timeline};
use sqlx::PgConnection;
use uuid::Uuid;

use super::events::{self, MESSAGES_MAX, Message, Row};
use super::{neighbours, signed};

/// The messages that are added to an outline at a time.
const CHUNK: u32 = 500;
/// The latest messages in a long flow's sample, so that the services are asked about them too.
const LATEST: i64 = 200;
/// The latest messages on which the parts of a long flow are matched. It bounds the memory that one flow takes.
const MATCHED_MAX: usize = 20_000;
/// The pause before a long flow's parts are matched again is a millisecond for this many events. Matching takes a small share of it.
const EVENTS_PER_MS_OF_PAUSE: u64 = 4;

/// The current state of a flow, derived from its events.
#[derive(Debug)]
pub(crate) struct Derived {
    /// Without bodies. Of a long flow it has the first and latest events, and those that decide its state.
    pub(crate) timeline: Timeline,
    /// Without the records of operators' acts, as `meshctl flows` counts.
    pub(crate) event_count: u64,
    /// Whether it has parts that are too old to be matched.
    pub(crate) has_unmatched_parts: bool,
}

impl Derived {
    fn short(flow_id: Uuid, events: Vec<RecordedEvent>, kinds: &Kinds, now: Timestamp) -> Option<Self> {
        let timeline = Timeline::of(flow_id, events, kinds, now)?;
        let event_count = timeline.events.iter().filter(|event| !event.is_act()).count() as u64;
        Some(Self { event_count, timeline, has_unmatched_parts: false })
    }
}

/// The writes that remain after some flows were derived.
#[derive(Debug, Default)]
pub(super) struct Remainder {
    /// The outlines that have advanced.
    pub(super) outlines: Vec<Outlined>,
    /// The flows that were not derived, each with the milliseconds after which it is to be.
    pub(super) postponed: Vec<(Uuid, i64)>,
}

/// The outline of a flow's messages up to `read_to`.
#[derive(Debug)]
pub(super) struct Outlined {
    flow_id: Uuid,
    read_to: u64,
    outline: Outline,
}

/// The short flows among `messages`, which are all that their flows have.
fn by_flow(messages: &[&Message]) -> BTreeMap<Uuid, Vec<RecordedEvent>> {
    let mut flows: BTreeMap<Uuid, Vec<RecordedEvent>> = BTreeMap::new();
    for Message { stream_sequence, stored_at, metadata, raw } in messages {
        let event = RecordedEvent::from_parts(*stream_sequence, *stored_at, metadata.clone(), &raw.body);
        flows.entry(metadata.correlation_id).or_default().push(event.without_body());
    }
    flows.retain(|_, events| events.len() < MESSAGES_MAX);
    flows
}

/// Calls `take` with each of these distinct flows that has events, except the long ones with parts that `may_wait`.
///
/// `new` has all messages of some of the flows. Under load most flows are new, and reading them back would cost as much as
/// storing them.
pub(super) async fn each(
    connection: &mut PgConnection,
    flows: &[Uuid],
    new: &[&Message],
    kinds: &Kinds,
    now: Timestamp,
    may_wait: impl Fn(Uuid) -> bool,
    mut take: impl FnMut(Derived),
) -> sqlx::Result<Remainder> {
    let starts = neighbours::starts(connection, flows, now).await?;
    let short = |flow_id: Uuid, mut events: Vec<RecordedEvent>| {
        events.extend(starts.get(&flow_id).into_iter().flatten().cloned());
        Derived::short(flow_id, events, kinds, now)
    };
    // An anomaly may be a gap that other flows' events fill. That is rare, so those are not read beforehand.
    let mut anomalous = Vec::new();
    let mut take_unless_anomalous = |flow: Derived| match flow.timeline.anomalies.as_slice() {
        [] => take(flow),
        _ => anomalous.push((flow.timeline.flow_id, flow.timeline.name())),
    };
    let new = by_flow(new);
    let stored: Vec<Uuid> = flows.iter().copied().filter(|flow_id| !new.contains_key(flow_id)).collect();
    new.into_iter().filter_map(|(flow_id, events)| short(flow_id, events)).for_each(&mut take_unless_anomalous);
    let mut long = Vec::new();
    events::by_flow(&mut *connection, &stored, |flow_id, rows| {
        if rows.len() == MESSAGES_MAX {
            long.push(flow_id);
        } else if let Some(flow) = short(flow_id, without_bodies(&rows)) {
            take_unless_anomalous(flow);
        }
    })
    .await?;
    for (flow_id, key) in anomalous {
        let mut rows = events::range(connection, flow_id, 0, MESSAGES_MAX as u32).await?;
        rows.extend(neighbours::about_key(connection, flow_id, &key).await?);
        short(flow_id, without_bodies(&rows)).into_iter().for_each(&mut take);
    }
    let mut remainder = Remainder::default();
    for flow_id in long {
        let mut flow = Outlined::load(connection, flow_id).await?;
        let has_advanced = flow.catch_up(connection).await?;
        if flow.outline.has_parts(kinds) && may_wait(flow_id) {
            remainder.postponed.push((flow_id, signed(flow.outline.event_count() / EVENTS_PER_MS_OF_PAUSE)));
        } else {
            let starts = starts.get(&flow_id).cloned().unwrap_or_default();
            flow.derive(connection, starts, kinds, now).await?.into_iter().for_each(&mut take);
        }
        if has_advanced {
            remainder.outlines.push(flow);
        }
    }
    Ok(remainder)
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

    /// `starts` are the events with which the flow has started others.
    async fn derive(
        &self,
        connection: &mut PgConnection,
        starts: Vec<RecordedEvent>,
        kinds: &Kinds,
        now: Timestamp,
    ) -> sqlx::Result<Option<Derived>> {
        let (mut sample, has_unmatched_parts) = if self.outline.has_parts(kinds) {
            self.matched(connection).await?
        } else {
            (self.sample(connection).await?, false)
        };
        if let Some(key) =
            sample.iter().map(|it| it.metadata.key.clone()).find(|key| ids::is_flow_of(self.flow_id, key))
        {
            sample.extend(without_bodies(&neighbours::about_key(connection, self.flow_id, &key).await?));
        }
        sample.extend(starts);
        let Some(mut timeline) = self.outline.timeline(self.flow_id, sample, kinds, now) else { return Ok(None) };
        let all = self.outline.event_count();
        // A delivery of an event outside the sample may still move the flow.
        timeline.unread = all.checked_sub(timeline.events.len() as u64).filter(|unread| *unread > 0);
        Ok(Some(Derived { timeline, event_count: all - self.outline.act_count(), has_unmatched_parts }))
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

    /// The messages on which parts are matched, and whether the flow has older ones. Of those, only the milestones are added.
    async fn matched(&self, connection: &mut PgConnection) -> sqlx::Result<(Vec<RecordedEvent>, bool)> {
        let query = sqlx::query_as(
            "select flow_id, stream_sequence, stored_at, cause_flow, headers, ''::bytea as body from observer.event
             where flow_id = $1 and stream_sequence <= $2 order by stream_sequence desc limit $3",
        );
        let query = query.bind(self.flow_id).bind(signed(self.read_to)).bind(signed(MATCHED_MAX as u64));
        let rows: Vec<Row> = query.fetch_all(&mut *connection).await?;
        let mut events = without_bodies(&rows);
        let Some(oldest) = rows.get(MATCHED_MAX - 1) else { return Ok((events, false)) };
        let milestones = self.outline.milestones();
        let is_older = |it: &RecordedEvent| {
            it.stream_sequence < oldest.stream_sequence && milestones.contains(&it.stream_sequence)
        };
        let mut older = Vec::from_iter(self.sample(connection).await?.into_iter().filter(is_older));
        // Their own answers are not in the sample, so they count as events about the whole flow, which any answer closes.
        let own = older.iter().map(|it| it.metadata.key.clone()).find(|key| ids::is_flow_of(self.flow_id, key));
        let own = own.unwrap_or_else(|| self.flow_id.to_string());
        for event in &mut older {
            event.metadata.key = own.clone();
            event.metadata.causation_id = None;
        }
        events.append(&mut older);
        Ok((events, true))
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
