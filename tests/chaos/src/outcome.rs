//! What came of one run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::Serialize;

use crate::schedule::Schedule;

/// Whether the run kept every promise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "verdict", content = "why")]
pub(crate) enum Verdict {
    /// Every promise was looked at and held.
    Passed,
    /// A promise is broken, with what the checks found.
    Broken(String),
    /// The shop did not come to rest, or did not answer, with what still moved.
    NotQuiet(String),
    /// The suite itself failed.
    Harness(String),
    /// Every promise held, and a fault that the run is there for did not happen: it has shown nothing.
    NotStruck(String),
}

/// What one check looked at.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Looked {
    pub(crate) check: String,
    pub(crate) invariants: Vec<&'static str>,
    pub(crate) items: usize,
    pub(crate) violations: usize,
}

/// What happened in one run, beside its verdict.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Tally {
    /// Orders by how they ended.
    pub(crate) orders: BTreeMap<String, usize>,
    /// Replies to clients by their status.
    pub(crate) answers: BTreeMap<u16, usize>,
    /// Messages in the stream, and how many of them are repeats.
    pub(crate) messages: usize,
    pub(crate) repeats_in_stream: usize,
    /// Deliveries beyond the first of each message, as counted by the durables that were there at the end.
    pub(crate) redeliveries: u64,
    /// As counted by the processes that were there at the end.
    pub(crate) duplicates_absorbed: u64,
    pub(crate) republished: u64,
    pub(crate) dead_letters: usize,
    /// Ends of processes that the schedule did not ask for, and that no fail-point caused.
    pub(crate) crashes: Vec<String>,
    /// Processes that ended, for whatever reason.
    pub(crate) ended: usize,
    /// Faults that acted at a fail-point; the others of the schedule were armed for a hit that did not come.
    pub(crate) injected: usize,
    /// Where they did: services, and the fail-points at which one of their processes was struck.
    pub(crate) struck: BTreeSet<(String, String)>,
    /// Fail-points that a process has passed.
    pub(crate) points: BTreeSet<String>,
}

/// One fault as it happened.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Fired {
    /// Milliseconds since the load began.
    pub(crate) begun_millis: u64,
    pub(crate) healed_millis: u64,
    pub(crate) fault: String,
}

/// One run.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Outcome {
    pub(crate) schedule: Schedule,
    #[serde(flatten)]
    pub(crate) verdict: Verdict,
    /// Versions of what the services ran on.
    pub(crate) servers: String,
    /// What the suite did. What processes did to themselves at fail-points is in the tally.
    pub(crate) fired: Vec<Fired>,
    pub(crate) looked: Vec<Looked>,
    #[serde(flatten)]
    pub(crate) tally: Tally,
    /// From the end of the last fault until nothing moved any more.
    pub(crate) recovery_millis: Option<u64>,
    pub(crate) took_millis: u64,
    /// Where a failed run has left its databases, store and logs.
    pub(crate) kept: Option<PathBuf>,
    /// The smallest list of faults that was found to fail, too.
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
    /// The exit code of a suite in which this was the worst.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Verdict::Passed => 0,
            Verdict::Broken(_) => 1,
            Verdict::NotQuiet(_) => 4,
            Verdict::Harness(_) => 8,
            Verdict::NotStruck(_) => 9,
        }
    }

    /// A word for a table.
    pub(crate) fn word(&self) -> &'static str {
        match self {
            Verdict::Passed => "ok",
            Verdict::Broken(_) => "BROKEN",
            Verdict::NotQuiet(_) => "NOT QUIET",
            Verdict::Harness(_) => "HARNESS",
            Verdict::NotStruck(_) => "NOT STRUCK",
        }
    }

    /// What was found.
    pub(crate) fn why(&self) -> Option<&str> {
        match self {
            Verdict::Passed => None,
            Verdict::Broken(why) | Verdict::NotQuiet(why) | Verdict::Harness(why) | Verdict::NotStruck(why) => {
                Some(why)
            }
        }
    }
}
