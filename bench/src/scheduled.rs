//! What a million scheduled events that wait cost everything else, against the same run without them.

use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::Args;
use mesh::Embedded;

use crate::fact::Happened;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};
use crate::{consume, drain};

/// Events that are scheduled and cancelled, one transaction each, and events that become due at once.
const SINGLES: usize = 2_000;
const DUE: usize = 20_000;

const WHAT: [&str; 5] = ["relay", "BatchSubscriber", "schedule", "cancel", "publish due events"];

/// The size of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub(crate) struct Size {
    /// Scheduled events that wait
    #[arg(long, default_value_t = 1_000_000)]
    waiting: usize,
}

impl Size {
    pub(crate) async fn measure(self, report: &mut Report, runs: usize, rows: usize) -> anyhow::Result<()> {
        let series = |with: &str| WHAT.map(|what| Series::new(format!("{what}, {with} waiting, events/s")));
        let mut measured = [(0, series("none")), (self.waiting, series(&self.waiting.to_string()))];
        for run in 0..=runs {
            eprintln!("Scheduled run {run} of {runs} ({})", if run == 0 { "warm-up" } else { "measured" });
            // In turns, so that neither always finds the machine as the other left it.
            for side in [run % 2, 1 - run % 2] {
                let (waiting, series) = &mut measured[side];
                let rates = rates(*waiting, rows).await?;
                series.iter_mut().zip(rates).filter(|_| run > 0).for_each(|(series, rate)| series.push(rate));
            }
        }
        let [(_, without), (_, with)] = measured;
        report.section(&format!("Scheduled: {} events that wait against none, sync always", self.waiting));
        for ((what, with), without) in WHAT.iter().zip(&with).zip(&without) {
            report.ratio(&format!("{what}: with / without"), with, without, Goal::AtLeast(0.9));
        }
        without.iter().chain(&with).for_each(|series| report.series(series));
        Ok(())
    }
}

/// In the order of [`WHAT`].
async fn rates(waiting: usize, rows: usize) -> anyhow::Result<[f64; 5]> {
    let rig = Rig::start(Sync::Always).await?;
    fill(&rig, waiting).await?;
    let relay = drain::drain(&rig, rows, rows).await?.rate;
    // The consumer's benchmark counts every event of the stream.
    let consumer = Rig::start(Sync::Always).await?;
    fill(&consumer, waiting).await?;
    let consumed = consume::batch_rate(&consumer, rows).await?;
    drop(consumer);

    let mesh = rig.embedded().await?;
    let (schedule, cancel) = (singles(&rig, &mesh, false).await?, singles(&rig, &mesh, true).await?);
    let due = due_rate(&rig, &mesh).await?;
    mesh.shutdown().await?;
    let left: i64 = sqlx::query_scalar("select count(*) from mesh.scheduled").fetch_one(&rig.pool).await?;
    ensure!(usize::try_from(left) == Ok(waiting), "{left} events wait instead of {waiting}");
    Ok([relay, consumed, schedule, cancel, due])
}

/// Copies of one real row, each with its own key and flow, due between tomorrow and next month.
async fn fill(rig: &Rig, waiting: usize) -> anyhow::Result<()> {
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
         from model, keys",
    )
    .bind(i64::try_from(waiting)?)
    .execute(&mut *tx)
    .await?;
    tx.commit().await?;
    mesh.shutdown().await?;
    sqlx::raw_sql("vacuum analyze mesh.scheduled, mesh.key_version").execute(&rig.pool).await?;
    rig.checkpoint().await
}

/// An event with a key that lies anywhere among those that wait, as real keys do.
fn event(n: usize) -> Happened {
    Happened { id: envelope::ids::flow(&format!("booking-{n}")), ..Happened::numbered(n) }
}

async fn singles(rig: &Rig, mesh: &Embedded, cancels: bool) -> anyhow::Result<f64> {
    let (events, begun) = (mesh.publisher("bench"), Instant::now());
    for event in (0..SINGLES).map(event) {
        let mut tx = rig.pool.begin().await?;
        if cancels {
            let cancelled = events.cancel_scheduled::<Happened>(&mut tx, &event.id.to_string()).await?;
            ensure!(cancelled == 1, "{cancelled} events were cancelled instead of one");
        } else {
            events.schedule(&mut tx, &event, Duration::from_secs(3_600)).await?;
        }
        tx.commit().await?;
    }
    Ok(SINGLES as f64 / begun.elapsed().as_secs_f64())
}

/// Timed by the database, from the first event that reaches the outbox to the last that the stream acknowledges.
async fn due_rate(rig: &Rig, mesh: &Embedded) -> anyhow::Result<f64> {
    const SENT: &str = "select count(*), extract(epoch from max(sent_at) - min(occurred_at))::float8
                        from mesh.outbox_sent where headers like '%ce-scheduled%'";
    const OPEN: &str =
        "select exists (select from mesh.outbox) or coalesce((select min(due_at) from mesh.scheduled) < now(), false)";
    let (events, mut tx) = (mesh.publisher("bench"), rig.pool.begin().await?);
    for event in (SINGLES..SINGLES + DUE).map(event) {
        events.schedule(&mut tx, &event, Duration::ZERO).await?;
    }
    tx.commit().await?;
    while sqlx::query_scalar(OPEN).fetch_one(&rig.pool).await? {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (sent, seconds): (i64, f64) = sqlx::query_as(SENT).fetch_one(&rig.pool).await?;
    ensure!(usize::try_from(sent) == Ok(DUE), "{sent} events were published instead of {DUE}");
    Ok(DUE as f64 / seconds)
}
