//! Measures how much a million pending scheduled events slow everything else, against the same database without them.
//!
//! The difference is small compared with the machine's drift, so both sides stay up and alternate in short turns.
//!
//! Both databases have a million random keys, and in one of them an event waits for each key. Scheduling is slowest just after a
//! checkpoint, when each index page that it changes is logged whole, so that is measured apart. The published figures use `--rows 20000`.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;
use mesh::Embedded;

use crate::event::Happened;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};
use crate::{consume, drain, verify};

/// Turns per run for the relay and the consumer.
const TURNS: usize = 6;
/// Events that become due at once. They are published in under a second, so it takes many such turns to average out the drift.
const DUE: usize = 4_000;
const BURSTS: usize = 24;

/// Transactions per turn, each of which schedules or cancels one event.
const SINGLES: usize = 100;
/// Turns that schedule after a checkpoint. The first change of an index page logs the whole page, so the first turns are the
/// slowest, and are also reported alone. PostgreSQL's default interval between checkpoints is several times as long as all of them.
const SCHEDULING: usize = 400;
const FIRST: usize = 20;
const CANCELLING: usize = 100;

/// Keys that one run uses.
const KEYS: usize = SCHEDULING * SINGLES + BURSTS * DUE;

const OPERATIONS: [&str; 6] =
    ["relay", "BatchSubscriber", "schedule", "cancel", "publish due events", "schedule, just after a checkpoint"];

/// The size of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub(crate) struct Size {
    /// Pending scheduled events
    #[arg(long, default_value_t = 1_000_000)]
    waiting: usize,
}

/// One side of the comparison: servers with this many pending events.
struct Side {
    waiting: usize,
    producer: Rig,
    /// A separate rig, because the consumer reads every event of its stream.
    consumer: Rig,
}

/// Seconds without and with the pending events.
type Seconds = [f64; 2];

impl Size {
    /// `rows` is the backlog of one turn.
    pub(crate) async fn measure(self, report: &mut Report, runs: usize, rows: usize) -> anyhow::Result<()> {
        let sides = [self.side(0, rows).await?, self.side(self.waiting, rows).await?];
        let series =
            |side: &Side| OPERATIONS.map(|what| Series::new(format!("{what}, {} waiting, events/s", side.waiting)));
        let mut measured = sides.each_ref().map(series);
        let published = TURNS * rows + BURSTS * DUE;
        for run in 0..runs {
            eprintln!("Scheduled run {} of {runs}", run + 1);
            for (what, rates) in rates(&sides, rows, run * published, run * KEYS).await?.into_iter().enumerate() {
                measured.iter_mut().zip(rates).for_each(|(series, rate)| series[what].push(rate));
            }
        }
        for Side { waiting, producer, .. } in &sides {
            verify::nothing_lost_or_reordered(producer, runs * published).await?;
            let left: i64 = sqlx::query_scalar("select count(*) from mesh.scheduled").fetch_one(&producer.pool).await?;
            ensure!(usize::try_from(left) == Ok(*waiting), "{left} events wait instead of {waiting}");
        }
        report.section(&format!("Scheduled: {} events that wait against none, sync always", self.waiting));
        let [without, with] = measured;
        let name = |what: usize| format!("{}: with / without", OPERATIONS[what]);
        let worst = OPERATIONS.len() - 1;
        (0..worst).for_each(|what| report.ratio(&name(what), &with[what], &without[what], Goal::AtLeast(0.9)));
        report.limit(&name(worst), &with[worst], &without[worst]);
        without.iter().chain(&with).for_each(|series| report.series(series));
        Ok(())
    }

    async fn side(self, waiting: usize, rows: usize) -> anyhow::Result<Side> {
        let (producer, consumer) = (Rig::start(Sync::Always).await?, Rig::start(Sync::Always).await?);
        consume::prepare(&consumer, rows).await?;
        tokio::try_join!(fill(&producer, self.waiting, waiting), fill(&consumer, self.waiting, waiting))?;
        Ok(Side { waiting, producer, consumer })
    }
}

/// The rates of one run, in the order of [`OPERATIONS`]. Earlier runs stored `stored` events and used the keys below `key`.
async fn rates(sides: &[Side; 2], rows: usize, stored: usize, key: usize) -> anyhow::Result<[[f64; 2]; 6]> {
    let relay = in_turns(0..TURNS, async |side, turn| {
        let effort = drain::unchecked(&sides[side].producer, rows, stored + (turn + 1) * rows).await?;
        Ok(rows as f64 / effort.rate)
    });
    let relay = relay.await?;
    let consume = async |side: usize, _| Ok(rows as f64 / consume::batch_rate_anew(&sides[side].consumer, rows).await?);
    let consumed = in_turns(0..TURNS, consume).await?;

    let rigs = sides.each_ref().map(|side| &side.producer);
    let meshes = [rigs[0].embedded().await?, rigs[1].embedded().await?];
    let keys = |turn: usize| key + turn * SINGLES..key + (turn + 1) * SINGLES;
    let schedule = async |side: usize, turn| schedule(rigs[side], &meshes[side], keys(turn)).await;
    tokio::try_join!(rigs[0].checkpoint(), rigs[1].checkpoint())?;
    let (first, later) = (in_turns(0..FIRST, &schedule).await?, in_turns(FIRST..SCHEDULING, &schedule).await?);
    let cancelled = in_turns(0..CANCELLING, async |side, turn| cancel(rigs[side], &meshes[side], keys(turn)).await);
    let cancelled = cancelled.await?;
    let keys = |turn: usize| keys(SCHEDULING).start + turn * DUE..keys(SCHEDULING).start + (turn + 1) * DUE;
    let due = in_turns(0..BURSTS, async |side, turn| publish_due(rigs[side], &meshes[side], keys(turn)).await).await?;
    for (rig, mesh) in rigs.into_iter().zip(meshes) {
        mesh.shutdown().await?;
        sqlx::query("delete from mesh.scheduled where due_at < now() + interval '2 hours'").execute(&rig.pool).await?;
    }

    let rate = |events: usize, seconds: Seconds| seconds.map(|seconds| events as f64 / seconds);
    Ok([
        rate(TURNS * rows, relay),
        rate(TURNS * rows, consumed),
        rate(SCHEDULING * SINGLES, [first[0] + later[0], first[1] + later[1]]),
        rate(CANCELLING * SINGLES, cancelled),
        rate(BURSTS * DUE, due),
        rate(FIRST * SINGLES, first),
    ])
}

/// Adds up the seconds of `step(side, turn)`. The sides go first alternately.
async fn in_turns(
    turns: Range<usize>,
    step: impl AsyncFn(usize, usize) -> anyhow::Result<f64>,
) -> anyhow::Result<Seconds> {
    let mut seconds = [0.0; 2];
    for turn in turns {
        for side in [turn % 2, 1 - turn % 2] {
            seconds[side] += step(side, turn).await?;
        }
    }
    Ok(seconds)
}

/// Creates `keys` keys on either side. `waiting` of them get a copy of one real scheduled row, due between tomorrow and next
/// month.
async fn fill(rig: &Rig, keys: usize, waiting: usize) -> anyhow::Result<()> {
    let mesh = rig.embedded().await?;
    let mut tx = rig.pool.begin().await?;
    mesh.publisher("bench").schedule(&mut tx, &Happened::numbered(0), Duration::from_secs(86_400)).await?;
    sqlx::query(
        "with model as (delete from mesh.scheduled returning *),
              keys as (insert into mesh.key_version (partition_key, version)
                       select gen_random_uuid(), 0 from generate_series(1, $1) returning partition_key)
         insert into mesh.scheduled
             (due_at, event, partition_key, flow_id, emitter, event_ids, subjects, event_types, headers, payloads)
         select due_at + random() * interval '30 days', event, keys.partition_key, keys.partition_key::uuid, emitter,
                array[gen_random_uuid()], subjects, event_types, headers, payloads
         from model, keys limit $2",
    )
    .bind(i64::try_from(keys)?)
    .bind(i64::try_from(waiting)?)
    .execute(&mut *tx)
    .await?;
    tx.commit().await?;
    mesh.shutdown().await?;
    sqlx::raw_sql("vacuum analyze mesh.scheduled, mesh.key_version").execute(&rig.pool).await?;
    rig.checkpoint().await
}

/// An event whose key falls randomly among the pending ones, which is the worst case for their index.
fn event(n: usize) -> Happened {
    Happened { id: envelope::ids::flow(&format!("booking-{n}")), ..Happened::numbered(n) }
}

async fn schedule(rig: &Rig, mesh: &Embedded, keys: Range<usize>) -> anyhow::Result<f64> {
    let (events, begun) = (mesh.publisher("bench"), Instant::now());
    for event in keys.map(event) {
        let mut tx = rig.pool.begin().await?;
        events.schedule(&mut tx, &event, Duration::from_secs(3_600)).await?;
        tx.commit().await?;
    }
    Ok(begun.elapsed().as_secs_f64())
}

async fn cancel(rig: &Rig, mesh: &Embedded, keys: Range<usize>) -> anyhow::Result<f64> {
    let (events, begun) = (mesh.publisher("bench"), Instant::now());
    for event in keys.map(event) {
        let mut tx = rig.pool.begin().await?;
        let cancelled = events.cancel_scheduled::<Happened>(&mut tx, &event.id.to_string()).await?;
        ensure!(cancelled == 1, "{cancelled} events were cancelled instead of one");
        tx.commit().await?;
    }
    Ok(begun.elapsed().as_secs_f64())
}

/// Timed by the database, from the first event that reaches the outbox to the last that the stream acknowledges.
async fn publish_due(rig: &Rig, mesh: &Embedded, keys: Range<usize>) -> anyhow::Result<f64> {
    const SENT: &str = "select count(*), extract(epoch from max(sent_at) - min(occurred_at))::float8
                        from mesh.outbox_sent where sent_at > $1::timestamptz";
    const OPEN: &str =
        "select exists (select from mesh.outbox) or coalesce((select min(due_at) from mesh.scheduled) < now(), false)";
    let (events, mut tx) = (mesh.publisher("bench"), rig.pool.begin().await?);
    let begun: String = sqlx::query_scalar("select now()::text").fetch_one(&mut *tx).await?;
    for event in keys.map(event) {
        events.schedule(&mut tx, &event, Duration::ZERO).await?;
    }
    tx.commit().await?;
    while sqlx::query_scalar(OPEN).fetch_one(&rig.pool).await? {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (sent, seconds): (i64, f64) = sqlx::query_as(SENT).bind(begun).fetch_one(&rig.pool).await?;
    ensure!(usize::try_from(sent) == Ok(DUE), "{sent} events were published instead of {DUE}");
    Ok(seconds)
}
