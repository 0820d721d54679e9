//! End-to-end tests of the shop's guarantees, without faults and under each kind of fault.
//!
//! Every test ends by running the checker (`acceptance::checker`) over the resulting state.

mod accounts;
mod arrows;
mod bad_requests;
mod bodies;
mod broker_disk;
mod broker_outage;
mod cancellations;
mod clocks;
mod database_outage;
mod documents;
mod duplicates;
mod erasure;
mod flows;
mod hostile;
mod idempotency;
mod kills;
mod last_item;
mod links;
mod losses;
mod mail_letters;
mod mails;
mod metrics;
mod pauses;
mod poison;
mod redrive;
mod replicas;
mod restore;
mod retention;
mod rollouts;
mod terminations;
mod traces;
mod upgrade;
mod versions;

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use acceptance::shop::{Bed, Shop, ShopBuilder};
use anyhow::{Context, Result};
use tokio::runtime::Runtime;
use tokio::sync::Mutex;

/// No test may hang.
const TEST_LIMIT: Duration = Duration::from_secs(420);

/// One runtime for all tests, so that a shared shop outlives the test that started it.
static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(Runtime::new);
static SHARED: Mutex<Option<Shop>> = Mutex::const_new(None);
/// Numbers the shared shops. There is more than one only after a failure.
static SHARED_SHOPS: AtomicU64 = AtomicU64::new(1);

/// Runs a test on the shared runtime, with a timeout.
fn run(test: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = RUNTIME.as_ref().map_err(|error| anyhow::anyhow!("no runtime: {error}"))?;
    runtime.block_on(async { tokio::time::timeout(TEST_LIMIT, test).await.context("the test hangs")? })
}

/// Returns a builder for a shop that only this test uses.
fn shop(name: &str) -> ShopBuilder {
    let bed = Bed { program: env!("CARGO_BIN_EXE_shop-under-test"), directory: env!("CARGO_TARGET_TMPDIR") };
    Shop::builder(bed, name)
}

/// Runs a test that does no lasting damage in the shared shop, one test at a time, and then checks every guarantee. If the test
/// fails, the shop is dropped.
fn in_shared_shop(test: impl AsyncFnOnce(&Shop) -> Result<()>) -> Result<()> {
    run(async {
        let mut slot = SHARED.lock().await;
        let shop = match slot.take() {
            Some(shop) => shop,
            None => shop(&format!("shared-{}", SHARED_SHOPS.fetch_add(1, Ordering::Relaxed))).start().await?,
        };
        test(&shop).await?;
        // Not `finish`, which discards the logs: they are needed if a later test fails.
        shop.check().await?;
        *slot = Some(shop);
        Ok(())
    })
}
