//! Compares what a flow has written with what its file expects, and decides which writes the file gets. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use capture::writes::{Writes, WritesByStart};
use capture::{Difference, Flow};
use sandbox::writes::{self, Written};

use super::verdict::Evidence;

/// The writes of one run of a flow, beside the expected ones.
pub(super) struct RowComparison {
    pub(super) differences: Vec<Difference>,
    /// The values that differ from run to run.
    pub(super) not_compared: Vec<String>,
    /// Whether the writes of one of the services were not compared.
    pub(super) only_events: bool,
    /// The expected writes, with all that two runs have shown to vary.
    expected: WritesByStart,
    /// By service.
    runs: BTreeMap<String, ServiceRun>,
    fits_a_file: bool,
}

struct ServiceRun {
    /// The key of its writes in a file.
    start: String,
    writes: Writes,
    /// Whether the file has these writes, under the present columns.
    is_expected: bool,
    /// Whether this code may say what the flow has to write.
    is_trusted: bool,
}

impl RowComparison {
    /// `flows` are the captured flow and the replayed one.
    pub(super) fn new(flows: [&Flow; 2], mut written: Written, evidence: &Evidence<'_>) -> Self {
        let [captured, _] = flows;
        if let Some(first) = evidence.first_runs.get(&captured.id) {
            for (writes, again) in written.values_mut().zip(first.written.values()) {
                writes::learn_varying(writes, again);
            }
        }
        let mut comparison = Self {
            differences: Vec::new(),
            not_compared: Vec::new(),
            only_events: false,
            expected: captured.writes(),
            runs: BTreeMap::new(),
            fits_a_file: writes::fit_a_file(&written),
        };
        for (service, writes) in written {
            let start = evidence.start_of(&service);
            let mut is_expected = false;
            if let Some(expected) = comparison.expected.get_mut(&start) {
                if evidence.may_vary(captured, &service) {
                    add_varying(expected, &writes);
                }
                let differences = writes::differences(flows, &service, expected, &writes);
                is_expected = differences.is_empty() && has_same_columns(expected, &writes);
                comparison.differences.extend(differences);
                comparison.not_compared.extend(writes::not_compared(&service, expected));
            } else {
                comparison.only_events = true;
            }
            let is_trusted = evidence.may_define_writes(captured, &service);
            comparison.runs.insert(service, ServiceRun { start, writes, is_expected, is_trusted });
        }
        comparison
    }

    /// Drops the differences in these services. An earlier flow has left other rows there, so they say nothing about this one.
    pub(super) fn leave_out(&mut self, services: &BTreeSet<String>) {
        let count_before = self.differences.len();
        self.differences.retain(|difference| !services.contains(&difference.service));
        self.only_events |= self.differences.len() < count_before;
    }

    /// The writes that the file should have, if the flow has given the captured result.
    pub(super) fn as_reproduced(&self) -> WritesByStart {
        let mut expected = self.expected.clone();
        for run in self.runs.values().filter(|run| self.fits_a_file && run.is_trusted && !run.is_expected) {
            expected.insert(run.start.clone(), run.writes.clone());
        }
        expected
    }

    /// The writes that the file should have after `--update`. Those on other rows may no longer hold.
    pub(super) fn as_updated(&self) -> WritesByStart {
        let mut expected = self.as_reproduced();
        let holds = |run: &&ServiceRun| self.fits_a_file || run.is_expected;
        expected.retain(|start, _| self.runs.values().filter(holds).any(|run| run.start == *start));
        expected
    }

    /// Whether the file would get new rows, of which only a second run can show the values that vary.
    pub(super) fn has_new_rows(&self) -> bool {
        self.fits_a_file
            && self.runs.values().any(|run| run.is_trusted && !run.is_expected && !run.writes.rows.is_empty())
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.only_events && !self.fits_a_file
    }

    /// The writes of this run, by service.
    pub(super) fn written(&self) -> Written {
        self.runs.iter().map(|(service, run)| (service.clone(), run.writes.clone())).collect()
    }
}

fn add_varying(expected: &mut Writes, written: &Writes) {
    for (name, table) in
        written.tables.iter().filter(|(_, table)| !table.varying.is_empty() || !table.unordered.is_empty())
    {
        let known = expected.tables.entry(name.clone()).or_insert_with(|| table.clone());
        known.varying.extend(table.varying.iter().cloned());
        known.unordered.extend(table.unordered.iter().cloned());
    }
}

fn has_same_columns(expected: &Writes, written: &Writes) -> bool {
    written
        .tables
        .iter()
        .all(|(name, table)| expected.tables.get(name).is_none_or(|known| known.columns == table.columns))
}
