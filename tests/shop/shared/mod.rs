//! Tests that do no lasting damage take turns in one shop, which saves a start for each.
//!
//! Tests start in the order of their names, and this module's name comes last in the program. So every other test has a thread
//! before one of these waits for its turn.

mod bad_requests;
mod cancellations;
mod documents;
mod flows;
mod idempotency;
mod last_item;
mod traces;
mod versions;

use std::sync::atomic::{AtomicU64, Ordering};

use acceptance::shop::Shop;
use anyhow::Result;
use tokio::sync::Mutex;

use crate::bed::{run, shop};

static SHARED: Mutex<Option<Shop>> = Mutex::const_new(None);
/// Numbers the shared shops. There is more than one only after a failure.
static SHARED_SHOPS: AtomicU64 = AtomicU64::new(1);

/// Runs a test in the shared shop, and then checks every guarantee. If the test fails, the shop is dropped.
fn in_shared_shop(test: impl AsyncFnOnce(&Shop) -> Result<()>) -> Result<()> {
    let mut slot = SHARED.blocking_lock();
    run(async {
        let shop = match slot.take() {
            Some(shop) => shop,
            None => {
                let name = format!("shared-{}", SHARED_SHOPS.fetch_add(1, Ordering::Relaxed));
                shop(&name).expiring_leases().start().await?
            }
        };
        test(&shop).await?;
        // Not `finish`, which discards the logs: they are needed if a later test fails.
        shop.check().await?;
        *slot = Some(shop);
        Ok(())
    })
}
