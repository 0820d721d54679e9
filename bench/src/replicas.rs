//! Measures order across replicas, with one process for each: the gain from four of them with a handler that waits, and how
//! long the keys of a stopped or killed one stand still.
//!
//! A takeover lasts until the others have committed an event of every bucket. On two cores, four replicas and the servers use all the
//! processor time, so the gain follows the speed of the machine.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use mesh::prelude::*;
use mesh::testing::Running;
use testkit::{ChildProcess, Program, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use crate::consume::service;
use crate::event::Happened;
use crate::report::{Goal, Report, Series};
use crate::rig::{self, Rig, Sync};

/// More than the replicas handle in one run.
const BACKLOG: usize = 100_000;
const HANDLER_WAITS: Duration = Duration::from_millis(20);
const MEASURED_FOR: Duration = Duration::from_secs(4);
const PATIENCE: Duration = Duration::from_secs(60);

const TABLE: &str = "
    create table handled (position bigint generated always as identity, key uuid, version bigint, bucket bigint, pid bigint,
                          at timestamptz default clock_timestamp())";

/// Counts the events that did not follow the previous version of their key.
const OUT_OF_ORDER: &str = "
    select count(*) from (select version, row_number() over (partition by key order by position) from handled) h
    where version <> row_number";

/// The seconds from the time `$2` until processes other than `$1` have handled an event of every bucket.
const TAKEN_OVER_AFTER: &str = "
    select extract(epoch from max(at))::float8 - $2
    from (select min(at) as at from handled where pid <> $1 and at > to_timestamp($2) group by bucket) h having count(*) = 64";

#[subscriber("wait")]
async fn wait_and_note(tx: &mut Tx, received: Received<Happened>) -> Result<Handled, Failure> {
    sleep(HANDLER_WAITS).await;
    sqlx::query("insert into handled (key, version, bucket, pid) values ($1, $2, $3, $4)")
        .bind(received.event.id)
        .bind(received.metadata.sequence.cast_signed())
        .bind(i64::from(envelope::bucket(&received.metadata.key)))
        .bind(i64::from(std::process::id()))
        .execute(&mut **tx)
        .await?;
    Ok(Handled::Effect)
}

/// The process of one replica.
#[derive(Debug, Clone, PartialEq, Args)]
pub(crate) struct Replica {
    database: String,
    nats: String,
}

impl Replica {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let mut terminated = signal(SignalKind::terminate())?;
        let mut config = rig::config(&self.database, self.nats, mesh::config::RelayMode::Off)?;
        // With fewer workers, four replicas and the servers fit on a small machine.
        if let Ok(workers) = std::env::var("MESH_CONCURRENCY") {
            config.process.concurrency = workers.parse().context("MESH_CONCURRENCY is not a number")?;
        }
        let running = Running::start(service().subscribe(WaitAndNote), config).await?;
        terminated.recv().await;
        running.stop().await
    }
}

pub(crate) async fn measure(report: &mut Report, runs: usize) -> anyhow::Result<()> {
    let rig = Rig::start(Sync::Always).await?;
    // Two neighbours share a key, so that they are in flight together.
    crate::consume::prepare_with(&rig, BACKLOG, |n| Happened::numbered(n / 2)).await?;
    sqlx::raw_sql(TABLE).execute(&rig.pool).await?;
    let [mut one, mut four, mut stopped, mut killed] =
        ["1 replica, events/s", "4 replicas, events/s", "takeover after SIGTERM, ms", "takeover after SIGKILL, ms"]
            .map(Series::new);
    for run in 1..=runs {
        eprintln!("replicas: run {run} of {runs}");
        sqlx::raw_sql("truncate mesh.inbox, mesh.delivery_attempt, handled").execute(&rig.pool).await?;
        rig.durable("bench").await?;
        let mut replicas = Vec::new();
        one.push(rate(&rig, &mut replicas, 1).await?);
        four.push(rate(&rig, &mut replicas, 4).await?);
        stopped.push(takeover(&rig, &replicas[0], async { replicas[0].term() }).await?);
        killed.push(takeover(&rig, &replicas[1], replicas[1].kill9()).await?);
        for replica in &replicas[2..] {
            replica.kill9().await;
        }
        let overtaken = count(&rig, OUT_OF_ORDER).await?;
        ensure!(overtaken == 0, "{overtaken} events were handled out of order, or twice");
    }
    report.section("Replicas: order across replicas on a backlog, with a handler that waits 20 ms");
    report.ratio("4 replicas / 1 replica", &four, &one, Goal::AtLeast(3.4));
    [one, four, stopped, killed].iter().for_each(|series| report.series(series));
    Ok(())
}

/// Scales up to `wanted` replicas, and returns their events per second once all are at work.
async fn rate(rig: &Rig, replicas: &mut Vec<ChildProcess>, wanted: usize) -> anyhow::Result<f64> {
    while replicas.len() < wanted {
        let program = Program::new("replica", std::env::current_exe()?);
        replicas.push(ChildProcess::spawn(program.args(["replica", &rig.database_url(), &rig.nats.url()]))?);
    }
    wait::until("every replica to work", PATIENCE, || async {
        let working =
            count(rig, "select count(*) from (select from handled group by pid having count(*) > 300) h").await?;
        ensure!(usize::try_from(working)? == wanted, "{working} of {wanted} do");
        Ok(())
    })
    .await?;
    let (before, begun) = (count(rig, "select count(*) from handled").await?, Instant::now());
    sleep(MEASURED_FOR).await;
    Ok((count(rig, "select count(*) from handled").await? - before) as f64 / begun.elapsed().as_secs_f64())
}

/// Ends a replica, and returns the milliseconds until the others have handled an event of each bucket.
async fn takeover(rig: &Rig, replica: &ChildProcess, end: impl Future) -> anyhow::Result<f64> {
    let ended_at: f64 = sqlx::query_scalar("select extract(epoch from now())::float8").fetch_one(&rig.pool).await?;
    end.await;
    let seconds = wait::until("a takeover", PATIENCE, || async {
        let query = sqlx::query_scalar::<_, f64>(TAKEN_OVER_AFTER).bind(i64::from(replica.pid())).bind(ended_at);
        query.fetch_optional(&rig.pool).await?.context("a bucket stands still")
    });
    Ok(seconds.await? * 1e3)
}

async fn count(rig: &Rig, sql: &'static str) -> sqlx::Result<i64> {
    sqlx::query_scalar(sql).fetch_one(&rig.pool).await
}
