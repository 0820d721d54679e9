//! Generates synthetic orders with the shop's events. Of a hundred, 90 complete, 9 are declined and 1 waits for inventory.

use std::time::Duration;

use anyhow::ensure;
use async_nats::header::HeaderMap;
use async_nats::jetstream;
use envelope::{EventType, Metadata, RawMessage, Subject, Timestamp};
use futures_util::{StreamExt, TryStreamExt, stream};
use mesh::clock::{Clock, System};
use serde_json::json;
use sqlx::PgPool;
use uuid::Uuid;

use crate::replay::publish_in_batches;

/// The first seven digits of every id. The eighth numbers the copy, so that replacing it in a text makes another flow.
const PREFIX: u128 = 0x0b5_e000;
/// Reserved copy numbers for flows that are published while the observer is live.
pub(super) const TIMED: u64 = 16;
const BACKGROUND: u64 = 17;
/// The flows start evenly over this time, which ended five minutes ago.
const SPAN: Duration = Duration::from_secs(45 * 60);
/// Flows that start between two events of one flow, so that most flows are written in more than one batch.
const INTERLEAVED: u64 = 100;

const COMPLETED: [&str; 4] =
    ["orders.order_created", "payments.payment_processed", "inventory.inventory_reserved", "orders.order_confirmed"];
const DECLINED: [&str; 3] = ["orders.order_created", "payments.payment_declined", "orders.order_cancelled"];

/// The flows that are in the stream before the observer starts.
pub(super) struct History {
    pub(super) flows: u64,
    begun: Timestamp,
}

impl History {
    pub(super) fn new(flows: u64) -> Self {
        Self { flows, begun: (System.now().as_offset() - SPAN - Duration::from_secs(300)).into() }
    }

    pub(super) fn started_at(&self, number: u64) -> Timestamp {
        (self.begun.as_offset() + SPAN.mul_f64(number as f64 / self.flows as f64)).into()
    }

    /// Returns the number of events.
    pub(super) async fn publish(&self, client: &async_nats::Client) -> anyhow::Result<u64> {
        let rounds = 0..self.flows + 3 * INTERLEAVED;
        let due = rounds
            .flat_map(|round| (0..4).filter_map(move |step| Some((round.checked_sub(step * INTERLEAVED)?, step))));
        let due = due.filter(|(number, step)| *number < self.flows && *step < names(*number).len() as u64);
        let messages = due.map(|(number, step)| {
            let time = self.started_at(number).as_offset() + Duration::from_millis(step * (20 + number % 200));
            message(0, number, step, time.into())
        });
        publish_in_batches(client, messages).await
    }
}

/// Part 0 is the flow's id, and 1 to 4 are those of its events. Like real ids, those of later flows are greater.
pub(super) fn id(copy: u64, number: u64, part: u64) -> Uuid {
    Uuid::from_u128(((PREFIX << 4) + u128::from(copy)) << 96 | u128::from(number) << 16 | u128::from(part))
}

fn names(number: u64) -> &'static [&'static str] {
    match number % 100 {
        0..90 => &COMPLETED,
        90..99 => &DECLINED,
        _ => &COMPLETED[..2],
    }
}

fn message(copy: u64, number: u64, step: u64, time: Timestamp) -> anyhow::Result<RawMessage> {
    let event_type: EventType = format!("{}.v1", names(number)[usize::try_from(step)?]).parse()?;
    let (flow, customer) = (id(copy, number, 0), Uuid::from_u128(u128::from(number % 1_000)));
    let price = json!({ "minor": 1999, "currency": "EUR", "scale": 2 });
    let lines = json!([{ "sku": "MUG-BLUE", "quantity": 1, "unit_price": price }]);
    let body = match event_type.name.as_str() {
        "order_created" => json!({ "order_id": flow, "customer_id": customer, "total": price, "lines": lines }),
        "payment_processed" => {
            json!({ "order_id": flow, "payment_id": flow, "customer_id": customer, "amount": price })
        }
        "inventory_reserved" => json!({ "order_id": flow, "reservation_id": flow, "lines": lines }),
        "order_confirmed" => json!({ "order_id": flow }),
        _ => json!({ "order_id": flow, "reason": "insufficient_funds" }),
    };
    let metadata = Metadata {
        id: id(copy, number, step + 1),
        source: format!("urn:mesh:{}", event_type.domain),
        emitter: format!("{}/bench@0.1.0", event_type.domain),
        event_type,
        time,
        key: flow.to_string(),
        revision: 1,
        correlation_id: flow,
        causation_id: (step > 0).then(|| id(copy, number, step)),
        sequence: if step > 1 && step + 1 == names(number).len() as u64 { 2 } else { 1 },
        hops: u16::try_from(step)?,
        trace: None,
        occurrence_id: None,
        extensions: Vec::new(),
    };
    let subject = Subject::new(&metadata.event_type, &metadata.key)?.to_string();
    Ok(RawMessage { subject, headers: metadata.to_headers()?, body: body.to_string().into_bytes() })
}

pub(super) async fn publish_now(stream: &jetstream::Context, copy: u64, number: u64, step: u64) -> anyhow::Result<()> {
    let (raw, mut headers) = (message(copy, number, step, System.now())?, HeaderMap::new());
    raw.headers.into_iter().for_each(|(name, value)| headers.append(name, value));
    stream.publish_with_headers(raw.subject, headers, raw.body.into()).await?.await?;
    Ok(())
}

/// Publishes flows at this many events a second, until it is dropped.
pub(super) async fn background(stream: &jetstream::Context, rate: u32) -> anyhow::Result<()> {
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
    for number in 0..u64::MAX {
        for step in 0..names(number).len() as u64 {
            ticks.tick().await;
            publish_now(stream, BACKGROUND, number, step).await?;
        }
    }
    Ok(())
}

/// Multiplies the flows and their events under other ids. Reading that many from the stream would take too long.
pub(super) async fn copy(database: &str, times: u64) -> anyhow::Result<()> {
    let pool = PgPool::connect(database).await?;
    let prefix = |copy: u64| id(copy, 0, 0).to_string()[..9].to_owned();
    let events = "insert into observer.event
        select replace(flow_id::text, $1, $2)::uuid, stream_sequence, replace(event_id::text, $1, $2)::uuid, stored_at,
               other_key, convert_to(replace(convert_from(headers, 'UTF8'), $1, $2), 'UTF8'),
               convert_to(replace(convert_from(body, 'UTF8'), $1, $2), 'UTF8')
        from observer.event where flow_id < $3";
    // The counts change in the same statement, as they do when the observer writes.
    let flows = "with copied as (
            insert into observer.flow
            select replace(flow_id::text, $1, $2)::uuid, category, started_at, duration_ms, last_sequence, event_count,
                   due_at, explain_at, replace(key, $1, $2), last_event, waiting_for
            from observer.flow where flow_id < $3 returning category
        )
        update observer.category c set flows = c.flows + added.flows
        from (select category, count(*) as flows from copied group by category) added where c.id = added.category";
    let statement = |sql: &'static str, copy| sqlx::query(sql).bind(prefix(0)).bind(prefix(copy)).bind(id(1, 0, 0));
    let copied = stream::iter(1..times).map(|copy| statement(events, copy).execute(&pool)).buffer_unordered(2);
    let copied: Vec<_> = copied.try_collect().await?;
    ensure!(copied.iter().all(|done| done.rows_affected() > 0), "no event was copied");
    for copy in 1..times {
        let mut transaction = pool.begin().await?;
        sqlx::query("select from observer.checkpoint for update").execute(&mut *transaction).await?;
        statement(flows, copy).execute(&mut *transaction).await?;
        transaction.commit().await?;
    }
    Ok(())
}

/// Vacuums now, so that autovacuum does not run during the measurement.
pub(super) async fn settle(database: &str) -> anyhow::Result<()> {
    let pool = PgPool::connect(database).await?;
    sqlx::raw_sql("vacuum analyze observer.flow, observer.event, observer.category").execute(&pool).await?;
    Ok(())
}
