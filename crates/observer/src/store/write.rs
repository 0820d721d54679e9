//! Writes to the read model. Each is one transaction that holds the lock on the checkpoint.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use envelope::Timestamp;
use flows::Kinds;
use sqlx::{PgConnection, Postgres, Transaction};
use uuid::Uuid;

use super::activity::{Deltas, MINUTES_KEPT};
use super::{Category, Checkpoint, Explanation, FlowRecord, Message, Row, Series, Store};
use super::{context, derive, events, links, minute_of, read, relink, signed};
use crate::clock;

/// The flows that one transaction expires or derives again, so that it does not hold up the stream for long.
const FLOWS_AT_ONCE: i64 = 500;

/// An open transaction.
#[derive(Debug)]
pub(crate) struct Writer {
    transaction: Transaction<'static, Postgres>,
    /// As it was when the lock was taken.
    pub(crate) checkpoint: Checkpoint,
    now: Timestamp,
    activity: Deltas,
    changes: Changes,
}

/// The changes of a committed transaction.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) flows: HashSet<Uuid>,
    pub(crate) finished: Vec<Finished>,
}

/// A flow that has just reached its end.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) kind: String,
    pub(crate) state: String,
    pub(crate) at: Timestamp,
    pub(crate) duration_ms: i64,
}

impl Store {
    pub(crate) async fn write(&self) -> sqlx::Result<Writer> {
        let mut transaction = self.pool.begin().await?;
        let locked = sqlx::query_as("select * from observer.checkpoint for update");
        let checkpoint = locked.fetch_one(&mut *transaction).await?;
        let (activity, changes) = Default::default();
        Ok(Writer { transaction, checkpoint, now: clock::now(), activity, changes })
    }
}

impl Writer {
    pub(crate) async fn commit(mut self) -> sqlx::Result<Changes> {
        self.activity.write(&mut self.transaction, self.now).await?;
        self.transaction.commit().await?;
        Ok(self.changes)
    }

    /// Adds events to the flows that they belong to, and derives those again.
    pub(crate) async fn append(&mut self, kinds: &Kinds, mut messages: Vec<Message>) -> sqlx::Result<()> {
        let published = Vec::from_iter(messages.iter().map(|message| (message.stream_sequence, &message.metadata)));
        let placements = links::place(&mut self.transaction, kinds, &published).await?;
        let mut flows = BTreeSet::new();
        let mut contexts = context::Values::default();
        for (message, placement) in messages.iter_mut().zip(&placements) {
            placement.apply(&mut message.metadata);
            flows.insert(placement.flow_id);
            // The start of another flow may be the answer that a flow waits for.
            flows.extend(placement.link.as_ref().map(|link| link.started_by));
            contexts.add(&message.metadata);
            self.activity.add(message.stored_at, Series::Published, message.metadata.event_type.to_string(), 1);
        }
        events::insert(&mut self.transaction, &messages, &placements).await?;
        let flows = Vec::from_iter(flows);
        self.derive_or_postpone(kinds, &flows, HashMap::new(), &messages).await?;
        context::insert(&mut self.transaction, contexts).await?;
        // A duplicate changes a flow's page and not its row.
        self.changes.flows.extend(flows);
        Ok(())
    }

    pub(crate) async fn advance(&mut self, to: &Checkpoint) -> sqlx::Result<()> {
        sqlx::query("update observer.checkpoint set stream_sequence = $1, stored_at_ns = $2, stream_created = $3")
            .bind(signed(to.stream_sequence))
            .bind(to.stored_at_ns)
            .bind(to.stream_created)
            .execute(&mut *self.transaction)
            .await
            .map(drop)
    }

    /// Empties the read model, so that the stream is read from its start.
    pub(crate) async fn reset(&mut self, reason: &str) -> sqlx::Result<()> {
        let truncate = sqlx::query(
            "truncate observer.flow, observer.category, observer.event, observer.outline, observer.activity,
                      observer.flow_context, observer.link, observer.moved_event",
        );
        truncate.execute(&mut *self.transaction).await?;
        sqlx::query(
            "update observer.checkpoint set stream_sequence = 0, stored_at_ns = 0, stream_created = null,
                 rederive_from = null, reset_at = $1, reset_reason = $2",
        )
        .bind(self.now.as_offset())
        .bind(reason)
        .execute(&mut *self.transaction)
        .await
        .map(drop)
    }

    /// Derives these distinct flows from their events as of now.
    pub(crate) async fn derive(
        &mut self,
        kinds: &Kinds,
        flows: &[Uuid],
        explanations: HashMap<Uuid, Explanation>,
    ) -> sqlx::Result<()> {
        self.derive_or_postpone(kinds, flows, explanations, &[]).await
    }

    /// The only code that changes a flow's row. `appended` are the messages that this transaction has added, if that is the reason:
    /// a new flow is then derived from them alone, and a long flow with parts that has a row is only marked as due.
    async fn derive_or_postpone(
        &mut self,
        kinds: &Kinds,
        flows: &[Uuid],
        mut explanations: HashMap<Uuid, Explanation>,
        appended: &[Message],
    ) -> sqlx::Result<()> {
        let stored = read::flows_by_id(&mut *self.transaction, flows).await?;
        let stored: HashMap<Uuid, FlowRecord> = stored.into_iter().map(|flow| (flow.flow_id, flow)).collect();
        let now = self.now;
        let mut derived = Vec::new();
        let take = |flow: derive::Derived| {
            let id = flow.timeline.flow_id;
            let explanation = explanations.remove(&id).or_else(|| stored.get(&id)?.explanation());
            let flow = FlowRecord::new(&flow, kinds, explanation, now);
            derived.extend(Some(flow).filter(|flow| stored.get(&id) != Some(flow)));
        };
        let new = Vec::from_iter(appended.iter().filter(|it| !stored.contains_key(&it.metadata.correlation_id)));
        let may_wait = |id| !appended.is_empty() && stored.contains_key(&id);
        let remainder = derive::each(&mut self.transaction, flows, &new, kinds, now, may_wait, take);
        let derive::Remainder { outlines, postponed } = remainder.await?;
        for outline in outlines {
            outline.save(&mut self.transaction).await?;
        }
        for (flow_id, pause) in postponed {
            let due = sqlx::query("update observer.flow set due_at = least(due_at, $2) where flow_id = $1");
            let at = clock::at(now.unix_millis() + pause).as_offset();
            due.bind(flow_id).bind(at).execute(&mut *self.transaction).await?;
        }
        let mut counts: BTreeMap<i64, (&Category, i64)> = BTreeMap::new();
        for flow in &derived {
            let before = stored.get(&flow.flow_id);
            for (flow, count) in before.map(|before| (before, -1)).into_iter().chain([(flow, 1)]) {
                let (_, sum) = counts.entry(flow.category.id()).or_insert((&flow.category, 0));
                *sum += count;
                self.activity.add_flow(flow, count);
            }
            self.changes.note(before, flow);
        }
        counts.retain(|_, (_, count)| *count != 0);
        add_counts(&mut self.transaction, &counts).await?;
        upsert(&mut self.transaction, &derived).await
    }

    /// Derives the next flows again after the declarations have changed.
    pub(crate) async fn rederive(&mut self, kinds: &Kinds, digest: &str) -> sqlx::Result<()> {
        let from =
            if self.checkpoint.declarations == digest { self.checkpoint.rederive_from } else { Some(Uuid::nil()) };
        let mut flows: Vec<Uuid> =
            sqlx::query_scalar("select flow_id from observer.flow where flow_id >= $1 order by flow_id limit $2")
                .bind(from)
                .bind(FLOWS_AT_ONCE + 1)
                .fetch_all(&mut *self.transaction)
                .await?;
        let next = if signed(flows.len() as u64) > FLOWS_AT_ONCE { flows.pop() } else { None };
        let mut split = relink::split(&mut self.transaction, kinds, &flows).await?;
        split.flows.extend(flows);
        self.derive(kinds, &Vec::from_iter(split.flows), HashMap::new()).await?;
        context::insert(&mut self.transaction, split.contexts).await?;
        let update = sqlx::query("update observer.checkpoint set declarations = $1, rederive_from = $2");
        update.bind(digest).bind(next).execute(&mut *self.transaction).await.map(drop)
    }

    /// Deletes some flows that are not open and had their last event before `cutoff`. Returns whether more may be left.
    pub(crate) async fn expire(&mut self, cutoff: Timestamp) -> sqlx::Result<bool> {
        let expired: Vec<Uuid> = sqlx::query_scalar(
            "select f.flow_id from observer.category c cross join lateral (
                 select flow_id from observer.flow
                 where category = c.id and started_at < $1 and started_at + duration_ms * interval '1 ms' < $1
                 order by started_at limit $2
             ) f where not c.is_open limit $2",
        )
        .bind(cutoff.as_offset())
        .bind(FLOWS_AT_ONCE)
        .fetch_all(&mut *self.transaction)
        .await?;
        self.delete(&expired).await?;
        Ok(signed(expired.len() as u64) == FLOWS_AT_ONCE)
    }

    /// Deletes these flows, their links, and the events of other flows whose headers name them, as the stream has done.
    pub(crate) async fn erase(&mut self, kinds: &Kinds, flows: &[Uuid]) -> sqlx::Result<()> {
        let query = sqlx::query_scalar(
            "with moved as (delete from observer.moved_event where header_flow = any ($1) returning flow_id, stream_sequence),
                  events as (
                      delete from observer.event e using moved
                      where (e.flow_id, e.stream_sequence) = (moved.flow_id, moved.stream_sequence)
                  ),
                  links as (delete from observer.link where flow_id = any ($1)),
                  starts as (delete from observer.link where started_by = any ($1) and flow_id <> all ($1))
             select distinct flow_id from moved where flow_id <> all ($1)",
        );
        let shortened: Vec<Uuid> = query.bind(flows).fetch_all(&mut *self.transaction).await?;
        let query = sqlx::query_scalar(
            "select id from unnest($1) as wanted (id) where not exists (select from observer.event where flow_id = id)",
        );
        let emptied: Vec<Uuid> = query.bind(&shortened).fetch_all(&mut *self.transaction).await?;
        self.delete(&[flows, &emptied].concat()).await?;
        self.derive_afresh(kinds, &shortened).await
    }

    /// Derives flows that have lost events, whose outlines and context values may still quote those.
    async fn derive_afresh(&mut self, kinds: &Kinds, flows: &[Uuid]) -> sqlx::Result<()> {
        let forget = sqlx::query(
            "with outlines as (delete from observer.outline where flow_id = any ($1))
             delete from observer.flow_context where flow_id = any ($1)",
        );
        forget.bind(flows).execute(&mut *self.transaction).await?;
        self.derive(kinds, flows, HashMap::new()).await?;
        let mut contexts = context::Values::default();
        events::by_flow(&mut *self.transaction, flows, |_, rows| {
            rows.iter().filter_map(Row::event).for_each(|event| contexts.add(&event.metadata));
        })
        .await?;
        context::insert(&mut self.transaction, contexts).await
    }

    /// Deletes these flows with their events, and the counts that are no longer shown.
    async fn delete(&mut self, flows: &[Uuid]) -> sqlx::Result<()> {
        sqlx::query(
            "with gone as (delete from observer.flow where flow_id = any ($1) returning category)
             update observer.category c set flows = c.flows - g.flows
             from (select category, count(*) as flows from gone group by category) g where c.id = g.category",
        )
        .bind(flows)
        .execute(&mut *self.transaction)
        .await?;
        sqlx::query(
            "with events as (delete from observer.event where flow_id = any ($1)),
                  outlines as (delete from observer.outline where flow_id = any ($1)),
                  moved as (delete from observer.moved_event where flow_id = any ($1)),
                  contexts as (delete from observer.flow_context where flow_id = any ($1)),
                  minutes as (delete from observer.activity where minute <= $2)
             delete from observer.category where flows = 0",
        )
        .bind(flows)
        .bind(minute_of(self.now) - MINUTES_KEPT)
        .execute(&mut *self.transaction)
        .await?;
        links::delete_unused(&mut self.transaction, flows).await?;
        self.changes.flows.extend(flows);
        Ok(())
    }
}

impl Changes {
    fn note(&mut self, before: Option<&FlowRecord>, flow: &FlowRecord) {
        if before
            .is_none_or(|before| (&before.category, before.parts_answered) != (&flow.category, flow.parts_answered))
        {
            self.flows.insert(flow.flow_id);
        }
        if flow.category.is_finished() && !before.is_some_and(|before| before.category.is_finished()) {
            self.finished.push(Finished {
                kind: flow.category.kind.clone().unwrap_or_default(),
                state: flow.category.state.clone(),
                at: flow.ended_at(),
                duration_ms: flow.duration_ms,
            });
        }
    }
}

async fn add_counts(connection: &mut PgConnection, counts: &BTreeMap<i64, (&Category, i64)>) -> sqlx::Result<()> {
    sqlx::query(
        "insert into observer.category as c
         select id, kind, state, is_open, anomalous, cause, service, events, flows
         from unnest($1, $2, $3) as delta (id, content, flows), jsonb_to_record(content) as content (
             kind text, state text, is_open boolean, anomalous boolean, cause text, service text, events text[]
         )
         on conflict (id) do update set flows = c.flows + excluded.flows",
    )
    .bind(counts.keys().copied().collect::<Vec<_>>())
    .bind(counts.values().map(|(category, _)| sqlx::types::Json(*category)).collect::<Vec<_>>())
    .bind(counts.values().map(|(_, count)| *count).collect::<Vec<_>>())
    .execute(connection)
    .await
    .map(drop)
}

async fn upsert(connection: &mut PgConnection, flows: &[FlowRecord]) -> sqlx::Result<()> {
    fn column<'a, T>(flows: &'a [FlowRecord], value: impl Fn(&'a FlowRecord) -> T) -> Vec<T> {
        flows.iter().map(value).collect()
    }
    // `unnest` would flatten an array of arrays, so the events that a flow waits for travel as one text.
    sqlx::query(
        "insert into observer.flow (
             flow_id, category, started_at, duration_ms, last_sequence, event_count, due_at, explain_at, key,
             last_event, waiting_for, parts, parts_answered, state_by_evidence
         )
         select flow_id, category, started_at, duration_ms, last_sequence, event_count, due_at, explain_at, key,
                last_event, string_to_array(waiting_for, ' '), parts, parts_answered, state_by_evidence
         from unnest($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14) as f (
             flow_id, category, started_at, duration_ms, last_sequence, event_count, due_at, explain_at, key,
             last_event, waiting_for, parts, parts_answered, state_by_evidence
         )
         on conflict (flow_id) do update set
             category = excluded.category, started_at = excluded.started_at, duration_ms = excluded.duration_ms,
             last_sequence = excluded.last_sequence, event_count = excluded.event_count, due_at = excluded.due_at,
             explain_at = excluded.explain_at, key = excluded.key, last_event = excluded.last_event,
             waiting_for = excluded.waiting_for, parts = excluded.parts, parts_answered = excluded.parts_answered,
             state_by_evidence = excluded.state_by_evidence",
    )
    .bind(column(flows, |flow| flow.flow_id))
    .bind(column(flows, |flow| flow.category.id()))
    .bind(column(flows, |flow| flow.started_at))
    .bind(column(flows, |flow| flow.duration_ms))
    .bind(column(flows, |flow| flow.last_sequence))
    .bind(column(flows, |flow| flow.event_count))
    .bind(column(flows, |flow| flow.due_at))
    .bind(column(flows, |flow| flow.explain_at))
    .bind(column(flows, |flow| flow.key.as_str()))
    .bind(column(flows, |flow| flow.last_event.as_str()))
    .bind(column(flows, |flow| flow.waiting_for.join(" ")))
    .bind(column(flows, |flow| flow.parts))
    .bind(column(flows, |flow| flow.parts_answered))
    .bind(column(flows, |flow| flow.state_by_evidence.as_deref()))
    .execute(connection)
    .await
    .map(drop)
}
