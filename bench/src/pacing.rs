//! Measures a subscriber's speed while its neighbour is paused, and how closely two replicas then keep the neighbour's rate limit.

use std::time::Duration;

use anyhow::ensure;
use mesh::prelude::*;

use crate::consume::service;
use crate::event::Happened;
use crate::rebuild::{prepare_stream, until_consumed};
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};

const LIMIT: u32 = 50;

/// The time over which one run counts starts.
const WINDOW: Duration = Duration::from_secs(10);

const SET_UP: &str = "
    create table handled (subscriber text not null, at timestamptz not null default clock_timestamp());
    insert into mesh.subscriber (name, paused_at, paused_by, pause_reason) values ('limited', now(), 'bench', 'a benchmark')";

const COUNTS: &str = "select (select count(*) from handled), (select count(*) from mesh.dead_letter)";

const STARTS: &str = "select count(*) from handled where subscriber = 'limited' and at between now() - $1 and now()";

async fn note(tx: &mut Tx, subscriber: &str) -> Result<Handled, Failure> {
    sqlx::query("insert into handled (subscriber) values ($1)").bind(subscriber).execute(&mut **tx).await?;
    Ok(Handled::Effect)
}

#[subscriber("free")]
async fn free(tx: &mut Tx, _: Happened) -> Result<Handled, Failure> {
    note(tx, "free").await
}

#[subscriber("limited", rate_limit = Rate::per_second(LIMIT))]
async fn limited(tx: &mut Tx, _: Happened) -> Result<Handled, Failure> {
    note(tx, "limited").await
}

pub(crate) async fn measure(report: &mut Report, runs: usize, rows: usize) -> anyhow::Result<()> {
    let rig = Rig::start(Sync::Always).await?;
    sqlx::raw_sql(SET_UP).execute(&rig.pool).await?;
    prepare_stream(&rig, rows).await?;
    let mut durable = rig.durable("bench").await?;
    let replica = || rig.consumer(service().subscribe(Free).subscribe(Limited));
    let replicas = [replica().await?, replica().await?];
    let beside = rows as f64 / until_consumed(&mut durable).await?.as_secs_f64();
    let (handled, parked): (i64, i64) = sqlx::query_as(COUNTS).fetch_one(&rig.pool).await?;
    ensure!(
        handled == parked && usize::try_from(parked) == Ok(rows),
        "{handled} handled and {parked} parked of {rows}"
    );

    sqlx::raw_sql("update mesh.subscriber set paused_at = null").execute(&rig.pool).await?;
    // The replicas notice the resume within their polling interval.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut rate = Series::new("the limited subscriber after its resume, events/s");
    for _ in 0..runs {
        tokio::time::sleep(WINDOW).await;
        let starts: i64 = sqlx::query_scalar(STARTS).bind(WINDOW).fetch_one(&rig.pool).await?;
        rate.push(starts as f64 / WINDOW.as_secs_f64());
    }
    for replica in replicas {
        replica.stop().await?;
    }
    let limit = Series::of("limit", vec![f64::from(LIMIT); runs]);
    report.section(&format!("Pacing: two replicas, and {rows} events parked for one subscriber"));
    report.ratio("rate / limit, from below", &rate, &limit, Goal::AtLeast(0.9));
    report.ratio("rate / limit, from above", &rate, &limit, Goal::AtMost(1.1));
    report.series(&rate);
    report.series(&Series::of("the other subscriber during the pause, events/s", [beside]));
    Ok(())
}
