//! The result of one run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::Serialize;

use crate::schedule::Schedule;

/// Whether every guarantee held in a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "verdict", content = "why")]
pub(crate) enum Verdict {
    /// Every guarantee was checked and held.
    Passed,
    /// A guarantee was violated. Holds the findings of the checks.
    Broken(String),
    /// The shop did not become idle, or did not respond. Holds the remaining work.
    NotQuiet(String),
    /// The suite itself failed.
    Harness(String),
    /// Every guarantee held, but a fault that the run targets never fired, or no batch formed, so the run proves nothing.
    NotStruck(String),
}

/// How many items one check examined, and how many violations it found.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct CheckStats {
    pub(crate) check: String,
    pub(crate) items: usize,
    pub(crate) violations: usize,
}

/// The statistics of one run.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Tally {
    /// Orders by how they ended.
    pub(crate) orders: BTreeMap<String, usize>,
    /// Replies to clients by their status.
    pub(crate) answers: BTreeMap<u16, usize>,
    /// Messages in the stream, and how many of them are repeats.
    pub(crate) messages: usize,
    pub(crate) repeats_in_stream: usize,
    /// The number of redeliveries, according to the durable consumers that existed at the end.
    pub(crate) redeliveries: u64,
    /// According to the metrics of the processes that were running at the end.
    pub(crate) duplicates_absorbed: u64,
    pub(crate) republished: u64,
    pub(crate) dead_letters: usize,
    /// Process exits that neither the schedule nor a fail-point caused.
    pub(crate) crashes: Vec<String>,
    /// The number of process exits, for any reason.
    pub(crate) ended: usize,
    /// The number of faults that fired at a fail-point. The schedule's other armed hits never came.
    pub(crate) injected: usize,
    /// The service and the fail-point of each of those faults.
    pub(crate) struck: BTreeSet<(String, String)>,
    /// The fail-points that any process reached.
    pub(crate) points: BTreeSet<String>,
    /// Each timed recovery, with its milliseconds.
    pub(crate) recoveries: Vec<(&'static str, u64)>,
}

/// One injected fault, with its actual start and end.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Fired {
    /// Milliseconds since the shop was ready.
    pub(crate) begun_millis: u64,
    pub(crate) healed_millis: u64,
    pub(crate) fault: String,
}

/// The schedule, verdict and statistics of one run.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Outcome {
    pub(crate) schedule: Schedule,
    #[serde(flatten)]
    pub(crate) verdict: Verdict,
    /// The versions of NATS and PostgreSQL.
    pub(crate) servers: String,
    /// The faults that the suite injected from outside. Faults at fail-points are counted in the tally.
    pub(crate) fired: Vec<Fired>,
    pub(crate) looked: Vec<CheckStats>,
    #[serde(flatten)]
    pub(crate) tally: Tally,
    /// The time from the end of the last fault until the shop was idle.
    pub(crate) recovery_millis: Option<u64>,
    pub(crate) took_millis: u64,
    /// The directory with a failed run's databases, store and logs.
    pub(crate) kept: Option<PathBuf>,
    /// The smallest schedule that was found to fail as well.
    pub(crate) smallest: Option<Smallest>,
}

/// The smallest schedule that still fails, and how often it did.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Smallest {
    pub(crate) schedule: Schedule,
    pub(crate) failures: u32,
    pub(crate) tries: u32,
}

impl Outcome {
    pub(crate) fn passed(&self) -> bool {
        self.verdict == Verdict::Passed
    }
}

impl Verdict {
    /// The suite's exit code if this is its worst verdict.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Verdict::Passed => 0,
            Verdict::Broken(_) => 1,
            Verdict::NotQuiet(_) => 4,
            Verdict::Harness(_) => 8,
            Verdict::NotStruck(_) => 9,
        }
    }

    /// The verdict's label in reports.
    pub(crate) fn word(&self) -> &'static str {
        match self {
            Verdict::Passed => "ok",
            Verdict::Broken(_) => "BROKEN",
            Verdict::NotQuiet(_) => "NOT QUIET",
            Verdict::Harness(_) => "HARNESS",
            Verdict::NotStruck(_) => "NOT STRUCK",
        }
    }

    /// The reason for a failure.
    pub(crate) fn why(&self) -> Option<&str> {
        match self {
            Verdict::Passed => None,
            Verdict::Broken(why) | Verdict::NotQuiet(why) | Verdict::Harness(why) | Verdict::NotStruck(why) => {
                Some(why)
            }
        }
    }
}
