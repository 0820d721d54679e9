//! Injects resource limits into processes: open files and memory.

use std::time::Duration;

use anyhow::Result;
use sagamesh_testkit::wait;

use super::run::{Run, hold};
use crate::schedule::{Process, Service};

/// As large as a request body may be, and more than a process has already allocated.
const LARGE_BYTES: usize = 250 * 1024;
/// How long it may take until such a request makes the process run out of memory.
const DIES_WITHIN: Duration = Duration::from_secs(30);

impl Run<'_> {
    /// Prevents a process from opening more files. It either continues with those that it has, or exits and is restarted.
    pub(super) async fn limit_files(&self, process: Process, millis: u64) -> Result<()> {
        let _held = self.lock(self.replica(process).name()).await;
        let limited = self.replica(process).process().await?;
        limited.limit_files(true)?;
        hold(millis).await;
        match limited.limit_files(false) {
            // The process has died, and its successor starts without the limit.
            Err(_) if !limited.is_running() => Ok(()),
            removed => Ok(removed?),
        }
    }

    /// Denies a process any more memory, and sends it large requests until it dies.
    pub(super) async fn limit_memory(&self, process: Process, millis: u64) -> Result<()> {
        let _held = self.lock(self.replica(process).name()).await;
        let replica = self.replica(process);
        let limited = replica.process().await?;
        let client = reqwest::Client::new();
        let address = replica.address().await?;
        let path = match process.service {
            Service::Orders => "orders",
            Service::Payments => "accounts",
            Service::Inventory => "stock/large/restocks",
        };
        replica.limit_memory(true).await?;
        hold(millis).await;
        let dies = wait::until("a process without memory to die", DIES_WITHIN, || async {
            let large = client.post(format!("http://{address}/{path}")).header("idempotency-key", "large");
            let answer = large.header("content-type", "application/json").body(vec![b'['; LARGE_BYTES]).send().await;
            if limited.is_running() { Err(format!("{answer:?}")) } else { Ok(()) }
        });
        dies.await?;
        replica.limit_memory(false).await
    }
}
