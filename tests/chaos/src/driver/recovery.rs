//! Limits the time that the shop takes to recover from a fault.

use std::sync::PoisonError;
use std::time::Duration;

use acceptance::checker::Check;
use anyhow::{Result, anyhow};
use tokio::time::Instant;

use super::run::{Run, hold, millis};

/// The longest recovery that the manual promises. Until then, another fault may be the cause of a delay.
const OTHER_RECOVERY: Duration = Duration::from_secs(30);
/// The pause between two comparisons with the limit.
const PAUSE_MILLIS: u64 = 100;

impl Run<'_> {
    /// Adds a `recovery` check, which fails unless `probe` completes within `limit` of `begun`. The probe returns when the shop
    /// recovered, for the report.
    pub(super) async fn time_recovery(
        &self,
        what: &'static str,
        begun: Instant,
        limit: Duration,
        probe: impl Future<Output = Result<Instant>>,
    ) {
        let recovered = tokio::select! {
            recovered = probe => recovered,
            () = self.until_late(begun, limit) => {
                Err(anyhow!("not after {} ms, with a limit of {limit:?}", begun.elapsed().as_millis()))
            }
        };
        let mut findings = self.findings();
        let violation = recovered.as_ref().err().map(|error| format!("{what}: {error:#}"));
        findings.checks.push(Check::of("recovery", 1, violation));
        findings.recoveries.extend(recovered.ok().map(|recovered| (what, millis(recovered - begun))));
    }

    /// Notes that another fault has begun or ended, or that a process has exited.
    pub(super) fn disturb(&self) {
        *self.disturbed.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Returns when `limit` has passed. The time does not count until the shop has had its time to recover from everything else.
    async fn until_late(&self, begun: Instant, limit: Duration) {
        let exits = || self.shop.all_replicas().map(|replica| replica.ended().len()).sum::<usize>();
        let mut known_exits = exits();
        loop {
            hold(PAUSE_MILLIS).await;
            if exits() > known_exits {
                known_exits = exits();
                self.disturb();
            }
            let disturbed = *self.disturbed.lock().unwrap_or_else(PoisonError::into_inner);
            let start = disturbed.map_or(begun, |disturbed| begun.max(disturbed + OTHER_RECOVERY));
            if Instant::now() > start + limit.mul_f64(slowdown()) {
                return;
            }
        }
    }
}

/// How many times longer everything takes because processes wait for a core: the load average per core, and at least 1.
fn slowdown() -> f64 {
    let averages = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load: f64 = averages.split(' ').next().and_then(|load| load.parse().ok()).unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (load / cores as f64).max(1.0)
}
