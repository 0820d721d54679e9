//! Measures whether table size affects speed, with backlogs of ten thousand to a million events and inboxes of a hundred
//! thousand to ten million rows.

use std::process::Stdio;

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};
use crate::{consume, drain, memory, verify};

/// Messages consumed at each inbox size: enough that the service's start-up does not dominate.
const CONSUMED: usize = 100_000;

/// The goal for speed at the largest size, relative to the smaller ones.
const STEADY: Goal = Goal::AtLeast(0.85);

/// The goal for memory at the largest size, relative to the smaller ones.
const FLAT: Goal = Goal::Under(1.15);

/// The table whose size varies.
#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Table {
    Outbox,
    Inbox,
}

/// One measurement. It runs in its own process, so that its peak memory excludes earlier measurements.
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub(crate) struct Filled {
    table: Table,
    /// Rows in the table before the measurement
    rows: usize,
}

#[derive(Debug, Serialize, Deserialize)]
struct Measured {
    rate: f64,
    /// The peak memory of the process, in MiB.
    memory: f64,
}

/// The results of all runs at one size.
struct Size {
    filled: Filled,
    rate: Series,
    memory: Series,
}

/// Drains and consumes at each size, `runs` times.
pub(crate) async fn against_size(report: &mut Report, runs: usize) -> anyhow::Result<()> {
    let size = |table, rows, name: &str, unit| Size {
        filled: Filled { table, rows },
        rate: Series::new(format!("{name}, {unit}/s")),
        memory: Series::new(format!("{name}, most memory, MiB")),
    };
    let mut backlogs = [
        size(Table::Outbox, 10_000, "backlog of 10,000", "events"),
        size(Table::Outbox, 100_000, "backlog of 100,000", "events"),
        size(Table::Outbox, 1_000_000, "backlog of 1,000,000", "events"),
    ];
    let mut inboxes = [
        size(Table::Inbox, 100_000, "inbox of 100,000 rows", "messages"),
        size(Table::Inbox, 1_000_000, "inbox of 1,000,000 rows", "messages"),
        size(Table::Inbox, 10_000_000, "inbox of 10,000,000 rows", "messages"),
    ];
    for run in 1..=runs {
        eprintln!("Growth run {run} of {runs}");
        for size in backlogs.iter_mut().chain(&mut inboxes) {
            let measured = size.filled.in_child_process().await?;
            size.rate.push(measured.rate);
            size.memory.push(measured.memory);
        }
    }
    report.section("Growth: speed and memory against size, sync always");
    let [tiny, small, large] = &backlogs;
    report.ratio("backlog of 1,000,000 / 10,000", &large.rate, &tiny.rate, STEADY);
    report.ratio("backlog of 1,000,000 / 100,000", &large.rate, &small.rate, STEADY);
    report.ratio("memory with a backlog of 1,000,000 / 100,000", &large.memory, &small.memory, FLAT);
    let [small, _, large] = &inboxes;
    report.ratio("inbox of 10,000,000 / 100,000 rows", &large.rate, &small.rate, STEADY);
    report.ratio("memory with an inbox of 10,000,000 / 100,000 rows", &large.memory, &small.memory, FLAT);
    for size in backlogs.iter().chain(&inboxes) {
        report.series(&size.rate);
        report.series(&size.memory);
    }
    Ok(())
}

impl Filled {
    /// Runs the measurement in a child process.
    async fn in_child_process(self) -> anyhow::Result<Measured> {
        let table = self.table.to_possible_value().context("a table without a name")?;
        let output = tokio::process::Command::new(std::env::current_exe()?)
            .args(["filled", table.get_name(), &self.rows.to_string()])
            .stderr(Stdio::inherit())
            .kill_on_drop(true)
            .output()
            .await?;
        ensure!(output.status.success(), "{table:?} of {} rows: {}", self.rows, output.status);
        serde_json::from_slice(&output.stdout).context("cannot parse the child process's result")
    }

    /// Runs the measurement, and prints the result as JSON for the parent process.
    pub(crate) async fn measure(self) -> anyhow::Result<()> {
        let rig = Rig::start(Sync::Always).await?;
        let measured = match self.table {
            Table::Outbox => self.drained(&rig).await?,
            Table::Inbox => {
                fill_inbox(&rig, self.rows).await?;
                let rate = consume::batch_rate(&rig, CONSUMED).await?;
                Measured { rate, memory: memory::peak()? }
            }
        };
        println!("{}", serde_json::to_string(&measured)?);
        Ok(())
    }

    async fn drained(self, rig: &Rig) -> anyhow::Result<Measured> {
        const FIRST: usize = 10_000;
        // Warm up the process and the servers first.
        drain::drain(rig, FIRST, FIRST).await?;
        let rate = drain::unchecked(rig, self.rows, FIRST + self.rows).await?.rate;
        // Read peak memory before verifying, which keeps every event id in memory.
        let memory = memory::peak()?;
        verify::nothing_lost_or_reordered(rig, FIRST + self.rows).await?;
        Ok(Measured { rate, memory })
    }
}

/// The default inbox retention, in days.
const DAYS: i32 = 28;

/// Fills the inbox with deliveries of earlier days. Like real derived ids, the ids begin with the time of their flow.
async fn fill_inbox(rig: &Rig, rows: usize) -> anyhow::Result<()> {
    sqlx::query(
        "insert into mesh.inbox (event_id, subscriber)
         select (lpad(to_hex(began), 12, '0') || substr(md5(n::text), 1, 20))::uuid, 'note-many'
         from generate_series(1, $1) n
         cross join lateral (select (extract(epoch from now()) * 1000 - n * ($2 * 86400000.0 / $1))::bigint as began) flow",
    )
    .bind(i64::try_from(rows)?)
    .bind(DAYS)
    .execute(&rig.pool)
    .await?;
    sqlx::query("vacuum (analyze) mesh.inbox").execute(&rig.pool).await?;
    // Flush the fill now, so that its writes do not count against the measurement.
    rig.checkpoint().await
}
