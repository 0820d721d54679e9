//! Measures the relay while another session holds a snapshot, as a long report or a forgotten session does. Moved outbox
//! rows cannot be vacuumed until the snapshot ends.

use sqlx::{Connection, PgConnection};

use crate::drain::drain;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};

/// Events relayed before the measurement. Their dead rows lie at the start of the relay's scan.
const BEFORE: usize = 50_000;

/// Drains `rows` events with and without a held snapshot, `runs` times after a warm-up run.
pub(crate) async fn held(report: &mut Report, runs: usize, rows: usize) -> anyhow::Result<()> {
    let mut free = Series::new("relay, events/s");
    let mut held = Series::new("relay with a held snapshot, events/s");
    for run in 0..=runs {
        eprintln!("Snapshot run {run} of {runs} ({})", if run == 0 { "warm-up" } else { "measured" });
        let without = one(rows, false).await?;
        let with = one(rows, true).await?;
        if run > 0 {
            free.push(without);
            held.push(with);
        }
    }
    report.section("Snapshot: relay with a snapshot held for the whole run, sync always");
    report.ratio("with a held snapshot / without", &held, &free, Goal::AtLeast(0.8));
    for series in [&free, &held] {
        report.series(series);
    }
    Ok(())
}

async fn one(rows: usize, is_held: bool) -> anyhow::Result<f64> {
    let rig = Rig::start(Sync::Always).await?;
    let mut holder = PgConnection::connect(&rig.superuser_url()).await?;
    let mut transaction = holder.begin().await?;
    if is_held {
        // The snapshot is taken by the first statement.
        sqlx::raw_sql("set transaction isolation level repeatable read; select count(*) from mesh.outbox")
            .execute(&mut *transaction)
            .await?;
    }
    drain(&rig, BEFORE, BEFORE).await?;
    let rate = drain(&rig, rows, BEFORE + rows).await?.rate;
    transaction.rollback().await?;
    Ok(rate)
}
