//! The runtime and the builder with which every test of a running shop begins.

use std::sync::LazyLock;
use std::time::Duration;

use acceptance::shop::{Bed, Shop, ShopBuilder};
use anyhow::{Context, Result};
use tokio::runtime::Runtime;

/// No test may hang.
const TEST_LIMIT: Duration = Duration::from_secs(420);

/// One runtime for all tests, so that a shared shop outlives the test that started it.
static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(Runtime::new);

/// Runs a test on the shared runtime, with a timeout.
pub(crate) fn run(test: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = RUNTIME.as_ref().map_err(|error| anyhow::anyhow!("no runtime: {error}"))?;
    runtime.block_on(async { tokio::time::timeout(TEST_LIMIT, test).await.context("the test hangs")? })
}

/// Returns a builder for a new shop. The chaos suite runs the shop with pools of the default size.
pub(crate) fn shop(name: &str) -> ShopBuilder {
    let bed = Bed { program: env!("CARGO_BIN_EXE_shop-under-test"), directory: env!("CARGO_TARGET_TMPDIR") };
    Shop::builder(bed, name).lenient().small_pools()
}
