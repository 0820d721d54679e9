//! Measures how fast a deep backlog is consumed. Each message writes an inbox row, updates an account and publishes an
//! event. The baseline is a textbook consumer with one worker and one transaction per message.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use async_nats::jetstream;
use async_nats::jetstream::consumer::PullConsumer;
use envelope::Event;
use futures_util::StreamExt;
use mesh::{BatchSubscriber, Failure, Handled, Received, Service, Subscriber, Tx};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use uuid::Uuid;

use crate::bare;
use crate::cores::Shares;
use crate::event::Happened;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};

/// Messages that the textbook consumer handles. A sample suffices: round trips and commits keep its rate constant.
const TEXTBOOK_MESSAGES: usize = 3_000;

const SCHEMA: &str = "
    create table account (id uuid primary key, balance bigint not null);
    create table textbook_inbox (event_id uuid primary key);
    create table textbook_facts (id uuid primary key, payload bytea not null);
    create table bare_inbox (event_id uuid primary key);
    create table bare_facts (id uuid primary key, payload bytea not null);";

/// The event published for each consumed event.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Noted {
    pub(crate) id: Uuid,
}

impl Event for Noted {
    const DOMAIN: &'static str = "bench";
    const NAME: &'static str = "noted";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// Handles one event at a time.
pub(crate) struct Note;

impl Subscriber for Note {
    type Event = Happened;
    const NAME: &'static str = "note";

    async fn handle(&self, tx: &mut Tx, received: Received<Happened>) -> Result<Handled, Failure> {
        sqlx::query("update account set balance = balance + 1 where id = $1")
            .bind(received.event.id)
            .execute(&mut **tx)
            .await?;
        tx.publish(&Noted { id: received.event.id })?;
        Ok(Handled::Effect)
    }
}

/// Handles a batch of events with one statement.
struct NoteMany;

impl BatchSubscriber for NoteMany {
    type Event = Happened;
    const NAME: &'static str = "note-many";

    async fn handle(&self, tx: &mut Tx, batch: &[Received<Happened>]) -> Result<Vec<Handled>, Failure> {
        let ids: Vec<Uuid> = batch.iter().map(|received| received.event.id).collect();
        sqlx::query("update account set balance = balance + 1 where id = any ($1)")
            .bind(ids)
            .execute(&mut **tx)
            .await?;
        for received in batch {
            tx.publish_for(&received.metadata, &Noted { id: received.event.id })?;
        }
        Ok(vec![Handled::Effect; batch.len()])
    }
}

/// Consumes `rows` events with each kind of consumer, `runs` times after a warm-up run.
pub(crate) async fn against_textbook(report: &mut Report, runs: usize, rows: usize) -> anyhow::Result<()> {
    let mut textbook = Series::new("textbook consumer, one worker, messages/s");
    let mut single = Series::new("Subscriber, messages/s");
    let mut batch = Series::new("BatchSubscriber, messages/s");
    let mut limit = Series::new("bare sets of 240, four workers, messages/s");
    let mut costs = ["Subscriber", "BatchSubscriber", "bare sets"].map(|way| {
        let parties = ["the consumer", "PostgreSQL", "nats-server"];
        parties.map(|party| Series::new(format!("time of a core for a message, {way}: {party}, us")))
    });
    for run in 0..=runs {
        eprintln!("Consumer run {run} of {runs} ({})", if run == 0 { "warm-up" } else { "measured" });
        let rig = Rig::start(Sync::Always).await?;
        prepare(&rig, rows).await?;
        let (seen, slow) = textbook_rate(&rig).await?;
        each_once(&rig.pool, seen).await?;
        let before = Shares::now()?;
        let (consumed, bare) = bare::rate(&rig, rows).await?;
        let of_bare = before.elapsed()?;
        each_once(&rig.pool, seen + consumed).await?;
        let (one, of_one) = service_rate(&rig, service().subscribe(Note), "note", rows, 0).await?;
        let (many, of_many) = service_rate(&rig, service().subscribe_batch(NoteMany), "note-many", rows, 0).await?;
        if run > 0 {
            textbook.push(slow);
            single.push(one);
            batch.push(many);
            limit.push(bare);
            for (series, time) in costs.iter_mut().flatten().zip([of_one, of_many, of_bare].concat()) {
                series.push(time.as_secs_f64() * 1e6 / rows as f64);
            }
        }
    }
    report.section("Consumer: consuming a backlog, same PostgreSQL and nats-server, synchronous commit");
    report.ratio("Subscriber / textbook consumer with one worker", &single, &textbook, Goal::AtLeast(8.0));
    report.ratio("BatchSubscriber / textbook consumer with one worker", &batch, &textbook, Goal::AtLeast(25.0));
    report.limit("bare sets / textbook consumer with one worker", &limit, &textbook);
    report.limit("BatchSubscriber / bare sets", &batch, &limit);
    for series in [&textbook, &single, &batch, &limit].into_iter().chain(costs.iter().flatten()) {
        report.series(series);
    }
    Ok(())
}

/// Prepares a fresh rig and returns the messages per second of a `BatchSubscriber`.
pub(crate) async fn batch_rate(rig: &Rig, rows: usize) -> anyhow::Result<f64> {
    prepare(rig, rows).await?;
    let before: i64 = sqlx::query_scalar("select count(*) from mesh.inbox").fetch_one(&rig.pool).await?;
    Ok(service_rate(rig, service().subscribe_batch(NoteMany), "note-many", rows, before).await?.0)
}

pub(crate) fn service() -> Service {
    Service::new("bench", "bench", sqlx::migrate::Migrator::DEFAULT)
}

/// Publishes `rows` events to the stream, and creates an account for each.
pub(crate) async fn prepare(rig: &Rig, rows: usize) -> anyhow::Result<()> {
    prepare_with(rig, rows, Happened::with_unique_key).await
}

/// Like [`prepare`], with the events that `make` creates.
pub(crate) async fn prepare_with(rig: &Rig, rows: usize, make: fn(usize) -> Happened) -> anyhow::Result<()> {
    sqlx::raw_sql(SCHEMA).execute(&rig.pool).await?;
    rig.fill_with(rows, make).await?;
    sqlx::query("insert into account (id, balance) select distinct partition_key::uuid, 0 from mesh.outbox")
        .execute(&rig.pool)
        .await?;
    let relay = rig.relay().await?;
    while !rig.is_drained().await? {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    relay.stop().await
}

/// Consumes with one transaction per message, sequentially. Returns the number of messages and the rate per second.
async fn textbook_rate(rig: &Rig) -> anyhow::Result<(usize, f64)> {
    let consumer = rig.durable("textbook").await?;
    let mut seen = 0;
    let begun = Instant::now();
    while seen < TEXTBOOK_MESSAGES {
        let mut messages = consumer.fetch().max_messages(100).messages().await?;
        while let Some(message) = messages.next().await {
            let message = message.map_err(anyhow::Error::from_boxed)?;
            textbook_message(&rig.pool, &message).await?;
            message.ack().await.map_err(anyhow::Error::from_boxed)?;
            seen += 1;
        }
    }
    Ok((seen, seen as f64 / begun.elapsed().as_secs_f64()))
}

/// Checks that each message consumed by the hand-written consumers so far produced exactly one inbox row, account update and
/// event.
async fn each_once(pool: &PgPool, messages: usize) -> anyhow::Result<()> {
    let (known, changes, published): (i64, i64, i64) = sqlx::query_as(
        "select (select count(*) from textbook_inbox) + (select count(*) from bare_inbox),
                (select sum(balance)::bigint from account),
                (select count(*) from textbook_facts) + (select count(*) from bare_facts)",
    )
    .fetch_one(pool)
    .await?;
    let is_once = [known, changes, published].iter().all(|count| usize::try_from(*count) == Ok(messages));
    ensure!(
        is_once,
        "{messages} messages left {known} inbox rows, {changes} changes of accounts and {published} events"
    );
    Ok(())
}

async fn textbook_message(pool: &PgPool, message: &jetstream::Message) -> anyhow::Result<()> {
    let headers = message.headers.as_ref().context("a message without headers")?;
    let event_id: Uuid = headers.get("ce-id").context("no ce-id")?.as_str().parse()?;
    let happened: Happened = serde_json::from_slice(&message.payload)?;
    let mut tx = pool.begin().await?;
    sqlx::query("insert into textbook_inbox (event_id) values ($1) on conflict do nothing")
        .bind(event_id)
        .execute(&mut *tx)
        .await?;
    sqlx::query("update account set balance = balance + 1 where id = $1").bind(happened.id).execute(&mut *tx).await?;
    sqlx::query("insert into textbook_facts (id, payload) values (gen_random_uuid(), $1)")
        .bind(message.payload.as_ref())
        .execute(&mut *tx)
        .await?;
    tx.commit().await?;
    Ok(())
}

/// Messages per second from the start of the service to the last acknowledgement, and the CPU [`Shares`] during that time.
pub(crate) async fn service_rate(
    rig: &Rig,
    service: Service,
    subscriber: &str,
    rows: usize,
    remembered: i64,
) -> anyhow::Result<(f64, [Duration; 3])> {
    let (running, rate, shares) = rate_of(rig, rig.consumer(service), subscriber, rows, remembered).await?;
    running.stop().await?;
    Ok((rate, shares))
}

/// Like [`service_rate`], for any consumer. Returns it too, still running.
pub(crate) async fn rate_of<C>(
    rig: &Rig,
    start: impl Future<Output = anyhow::Result<C>>,
    subscriber: &str,
    rows: usize,
    remembered: i64,
) -> anyhow::Result<(C, f64, [Duration; 3])> {
    let mut durable: PullConsumer = rig.durable("bench").await?;
    let balance = || async {
        let sum: i64 = sqlx::query_scalar("select sum(balance)::bigint from account").fetch_one(&rig.pool).await?;
        anyhow::Ok(usize::try_from(sum)?)
    };
    let before = (balance().await?, rig.pending().await?);
    let (cores, begun) = (Shares::now()?, Instant::now());
    let running = start.await?;
    // Polling the consumer's info is cheap; counting the inbox would occupy a core.
    loop {
        let info = durable.info().await?;
        if info.num_pending == 0 && info.num_ack_pending == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let rate = rows as f64 / begun.elapsed().as_secs_f64();
    let shares = cores.elapsed()?;
    let settled: i64 = sqlx::query_scalar("select count(*) from mesh.inbox where subscriber = $1")
        .bind(subscriber)
        .fetch_one(&rig.pool)
        .await?;
    let settled = settled - remembered;
    ensure!(settled == i64::try_from(rows)?, "{settled} of {rows} messages have their inbox row");
    let after = (balance().await?, rig.pending().await?);
    ensure!(after.0 == before.0 + rows, "{rows} messages changed the balances by {}", after.0 - before.0);
    ensure!(after.1 == before.1 + i64::try_from(rows)?, "{rows} messages left {} events", after.1 - before.1);
    Ok((running, rate, shares))
}
