//! Computes the figures of one phase of load.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use super::cpu::{ELSEWHERE, GENERATOR, POSTGRES};
use crate::orders::Exchange;

/// Collects what happens during a phase. Moments are seconds since the epoch.
#[derive(Debug, Default)]
pub(super) struct Tally {
    requests: usize,
    refusals: usize,
    failures: usize,
    latencies_ms: Vec<f64>,
    /// The last confirmation, or the last moment at which the system was seen to be busy.
    pub(super) ended: f64,
}

/// In milliseconds; 0 when there are no samples.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Percentiles {
    pub(super) p50: f64,
    pub(super) p99: f64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Phase {
    pub(super) sagas: usize,
    /// Sagas a second, from the first request until the system has nothing left to do.
    pub(super) throughput: f64,
    /// Seconds that the system went on after the load had stopped.
    pub(super) drain: f64,
    pub(super) latency: Percentiles,
    /// Answers with 503.
    pub(super) refusals: usize,
    /// Tries that got neither a success nor a 503.
    pub(super) failures: usize,
    /// Milliseconds per saga, by part.
    pub(super) cpu: BTreeMap<String, f64>,
    /// The percentage of the machine's CPU time that was idle while the load was offered.
    pub(super) idle: f64,
    /// PostgreSQL transactions that wrote, per saga.
    pub(super) commits: f64,
    pub(super) statements: Option<String>,
}

impl Tally {
    pub(super) fn answered(&mut self, exchange: &Exchange) {
        self.requests += 1;
        self.refusals += exchange.refusals;
        self.failures += exchange.failures;
    }

    pub(super) fn confirmed(&mut self, begun: f64, committed: f64) {
        self.latencies_ms.push((committed - begun) * 1_000.0);
        self.ended = self.ended.max(committed);
    }

    /// `seconds` is how long the load was offered.
    pub(super) fn phase(self, begun: f64, seconds: f64, cpu: BTreeMap<String, Duration>) -> anyhow::Result<Phase> {
        let sagas = self.latencies_ms.len();
        let took = self.ended - begun;
        ensure!(sagas > 0, "all {} requests were refused", self.requests);
        Ok(Phase {
            sagas,
            // A system that stops accepting early does not get a shorter phase for it.
            throughput: sagas as f64 / took.max(seconds),
            drain: (took - seconds).max(0.0),
            latency: Percentiles::of(self.latencies_ms),
            refusals: self.refusals,
            failures: self.failures,
            cpu: cpu.into_iter().map(|(part, time)| (part, milliseconds(time) / sagas as f64)).collect(),
            ..Phase::default()
        })
    }
}

impl Percentiles {
    /// Uses the nearest-rank method: the smallest sample that the given percentage of all samples do not exceed.
    fn of(mut samples: Vec<f64>) -> Self {
        samples.sort_by(f64::total_cmp);
        let rank = |percent: usize| (samples.len() * percent).div_ceil(100).saturating_sub(1);
        let at = |percent| samples.get(rank(percent)).copied().unwrap_or_default();
        Self { p50: at(50), p99: at(99) }
    }
}

impl Phase {
    /// CPU milliseconds per saga of the system itself.
    pub(super) fn total_cpu(&self) -> f64 {
        self.cpu.iter().filter(|(part, _)| ![GENERATOR, ELSEWHERE].contains(&part.as_str())).map(|(_, time)| time).sum()
    }

    pub(super) fn postgres_cpu(&self) -> f64 {
        self.cpu.get(POSTGRES).copied().unwrap_or_default()
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { throughput, latency: Percentiles { p50, p99 }, drain, refusals, failures, .. } = self;
        write!(out, "{throughput:.0} sagas/s, p50 {p50:.1} ms, p99 {p99:.1} ms, drained in {drain:.1} s, ")?;
        write!(out, "{:.0} % idle, {:.2} commits per saga, ", self.idle, self.commits)?;
        write!(out, "{refusals} refused, {failures} failed; CPU ms per saga {:.2}", self.total_cpu())?;
        self.cpu.iter().try_for_each(|(part, time)| write!(out, ", {part} {time:.2}"))
    }
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_nearest_ranks() {
        let of = |count: u32| Percentiles::of((1..=count).rev().map(f64::from).collect());
        assert_eq!(of(200), Percentiles { p50: 100.0, p99: 198.0 });
        assert_eq!(of(3), Percentiles { p50: 2.0, p99: 3.0 });
        assert_eq!(of(1), Percentiles { p50: 1.0, p99: 1.0 });
        assert_eq!(of(0), Percentiles::default());
    }

    #[test]
    fn throughput_includes_the_drain_and_cpu_excludes_the_generator() {
        let mut tally = Tally::default();
        tally.confirmed(100.0, 104.0);
        tally.confirmed(100.5, 101.0);
        let cpu = [("orders", 6), ("PostgreSQL", 4), (GENERATOR, 50), (ELSEWHERE, 50)];
        let cpu = cpu.map(|(part, time)| (part.to_owned(), Duration::from_secs(time))).into();
        let phase = tally.phase(100.0, 1.0, cpu).unwrap();
        assert_eq!((phase.throughput, phase.drain, phase.total_cpu()), (0.5, 3.0, 5_000.0));
        assert_eq!(phase.latency, Percentiles { p50: 500.0, p99: 4_000.0 });
    }

    #[test]
    fn a_phase_without_a_saga_has_no_figures() {
        assert!(Tally::default().phase(0.0, 1.0, BTreeMap::new()).is_err());
    }
}
