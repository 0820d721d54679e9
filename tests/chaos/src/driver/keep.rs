//! Saves a failed run's databases, store, logs and schedule, so that the failure can be examined and reproduced.

use std::path::{Path, PathBuf};
use std::process::Command;

use acceptance::shop::{Service, Shop};
use anyhow::{Context, Result, ensure};

use super::run::{Bench, kept_directory};
use crate::schedule::{Profile, Schedule};

/// Copies everything that a run has written. An error is only printed, so that it does not hide why the run failed.
pub(super) async fn everything(bench: &Bench, shop: &Shop, schedule: &Schedule) -> Option<PathBuf> {
    match copy(bench, shop, schedule).await {
        Ok(kept) => Some(kept),
        Err(error) => {
            eprintln!("the data of the failed run could not be saved: {error:#}");
            None
        }
    }
}

async fn copy(bench: &Bench, shop: &Shop, schedule: &Schedule) -> Result<PathBuf> {
    let base = kept_directory(bench, schedule);
    std::fs::create_dir_all(&base)?;
    let name = format!("run-{}", std::fs::read_dir(&base)?.count());
    let kept = base.join(name);
    std::fs::create_dir(&kept)?;
    std::fs::write(kept.join("repro.json"), serde_json::to_string_pretty(schedule)?)?;
    shop.keep_logs(&kept.join("logs"))?;
    // Stop the servers first, so that their files are consistent.
    let broker = shop.servers().broker();
    broker.term().await?;
    for (number, node) in broker.nodes().iter().enumerate() {
        copy_directory(&node.store_dir(), &kept.join(format!("jetstream-{number}")))?;
    }
    for service in Service::ALL {
        let postgres = shop.servers().postgres(service)?;
        let shared = schedule.profile == Profile::Small;
        if shared && service != Service::Orders {
            continue;
        }
        postgres.stop().await?;
        let name = if shared { "postgres".to_owned() } else { format!("postgres-{service}") };
        copy_directory(&postgres.data_directory(), &kept.join(name))?;
    }
    Ok(kept)
}

/// Copies with owners and modes, because PostgreSQL refuses a data directory that others can read.
fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status().context("run cp")?;
    ensure!(status.success(), "cp of {} ended with {status}", from.display());
    Ok(())
}
