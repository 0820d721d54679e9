//! The list of all checks, each as made or skipped. A pass means little unless the reader knows what was checked. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

/// A check, by the name that the report and `explore.json` give it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Check {
    Handlers,
    Duplicates,
    Rollbacks,
    Capture,
    Ends,
    Undos,
    Stalls,
    SameRows,
    RestoredRows,
    Deadlines,
    Renewals,
    Before,
    Sql,
    Races,
}

/// The checks that were made or skipped in one flow.
#[derive(Debug, Clone, Default)]
pub(crate) struct Coverage {
    made: BTreeSet<Check>,
    /// The checks that had something to look at and could not, or not everywhere, with the reasons.
    skipped: BTreeMap<Check, BTreeSet<String>>,
    /// The limits of checks that were made, where the project can do nothing about them.
    notes: BTreeMap<Check, BTreeSet<String>>,
    /// The checks that need another team's services, and are that team's to make.
    left_to_others: BTreeSet<Check>,
    failed: BTreeSet<Check>,
    warned: BTreeSet<Check>,
}

/// One line of the list.
#[derive(Debug, Serialize)]
pub(crate) struct Entry {
    pub(crate) check: Check,
    pub(crate) state: State,
    /// Why it was skipped or was not needed, or else what it has left out.
    pub(crate) reasons: Vec<String>,
    /// The reason that the project gives for accepting that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waiver: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// It was made, and has passed.
    Made,
    Failed,
    /// It has a finding that does not fail the run.
    Warned,
    Skipped,
    /// It was skipped, and the project accepts that.
    Waived,
    /// It needs another team's services, and is that team's to make.
    OtherTeam,
    /// The flows have nothing that it looks at, or it was not asked for.
    NotNeeded,
}

impl Check {
    pub(crate) const ALL: [Self; 14] = [
        Self::Handlers,
        Self::Duplicates,
        Self::Rollbacks,
        Self::Capture,
        Self::Ends,
        Self::Undos,
        Self::Stalls,
        Self::SameRows,
        Self::RestoredRows,
        Self::Deadlines,
        Self::Renewals,
        Self::Before,
        Self::Sql,
        Self::Races,
    ];

    /// The statement that holds if it passes.
    pub(crate) fn claim(self) -> &'static str {
        match self {
            Self::Handlers => "no subscriber or request fails",
            Self::Duplicates => "a second delivery has no effect",
            Self::Rollbacks => "a step that is rolled back leaves no row changed",
            Self::Capture => "some interleaving goes as the capture did",
            Self::Ends => "each flow ends in one way, or rests",
            Self::Undos => "no effect or undo repeats, and a failed flow undoes its effects",
            Self::Stalls => "no flow stands still unless it waits for something",
            Self::SameRows => "interleavings with the same events leave the same rows",
            Self::RestoredRows => "a flow that is undone leaves shared rows as they were",
            Self::Deadlines => "a deadline has no effect once its wait has ended",
            Self::Renewals => "a renewal does not go on after its stop",
            Self::Before => "events come in the sequence that `before` states",
            Self::Sql => "the queries in checks/ return no row",
            Self::Races => "two overlapping transactions give a serial result, and two flows share rows safely",
        }
    }

    /// Why it had nothing to look at.
    fn why_not_needed(self) -> &'static str {
        match self {
            Self::Handlers | Self::Stalls => "no step ran",
            Self::Duplicates => "no event was delivered",
            Self::Rollbacks => "no step that claims or publishes wrote to a table of yours",
            Self::Capture => "the capture has more rounds than --rounds",
            Self::Ends => "every interleaving goes on with a recurring event",
            Self::Undos => "no interleaving published an event that is marked as an effect",
            Self::SameRows => "no two interleavings published the same events",
            Self::RestoredRows => "no interleaving undoes a whole flow",
            Self::Deadlines => "no interleaving schedules a deadline",
            Self::Renewals => "no interleaving schedules a recurring event",
            Self::Before => "explore.json has no `before`",
            Self::Sql => "checks/ has no query",
            Self::Races => "--races was not given",
        }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Made => "made",
            Self::Failed => "FAILED",
            Self::Warned => "warning",
            Self::Skipped => "SKIPPED",
            Self::Waived => "waived",
            Self::OtherTeam => "other team",
            Self::NotNeeded => "not needed",
        })
    }
}

impl Coverage {
    pub(crate) fn made(&mut self, check: Check) {
        self.made.insert(check);
    }

    pub(crate) fn made_if(&mut self, check: Check, is_made: bool) {
        if is_made {
            self.made.insert(check);
        }
    }

    pub(crate) fn is_made(&self, check: Check) -> bool {
        self.made.contains(&check)
    }

    pub(crate) fn skipped(&mut self, check: Check, reason: impl Into<String>) {
        self.skipped.entry(check).or_default().insert(reason.into());
    }

    pub(crate) fn note(&mut self, check: Check, note: String) {
        self.notes.entry(check).or_default().insert(note);
    }

    pub(crate) fn leave_to_others(&mut self, check: Check, reason: String) {
        self.left_to_others.insert(check);
        self.note(check, reason);
    }

    /// Records that a check has found something, which `fails` the run or is a warning.
    pub(crate) fn found(&mut self, check: Check, fails: bool) {
        if fails { &mut self.failed } else { &mut self.warned }.insert(check);
    }

    /// The checks that were skipped, wholly or in part.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = Check> + '_ {
        self.skipped.keys().copied()
    }

    /// Adds the coverage of another flow.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.made.extend(&other.made);
        self.left_to_others.extend(&other.left_to_others);
        self.failed.extend(&other.failed);
        self.warned.extend(&other.warned);
        other
            .notes
            .iter()
            .for_each(|(check, notes)| self.notes.entry(*check).or_default().extend(notes.iter().cloned()));
        for (check, reasons) in &other.skipped {
            self.skipped.entry(*check).or_default().extend(reasons.iter().cloned());
        }
    }

    /// Every check. One that was skipped anywhere counts as skipped, even if it was made elsewhere.
    pub(crate) fn list(&self, waivers: &BTreeMap<Check, String>) -> Vec<Entry> {
        let entry = |check: Check| {
            let waiver = waivers.get(&check).filter(|_| self.skipped.contains_key(&check)).cloned();
            let state = self.state(check, waiver.is_some());
            let mut reasons =
                Vec::from_iter([&self.skipped, &self.notes].iter().filter_map(|it| it.get(&check)).flatten().cloned());
            reasons.dedup();
            if state == State::NotNeeded {
                reasons.push(check.why_not_needed().to_owned());
            }
            Entry { check, state, reasons, waiver }
        };
        Check::ALL.into_iter().map(entry).collect()
    }

    fn state(&self, check: Check, is_waived: bool) -> State {
        if self.failed.contains(&check) {
            State::Failed
        } else if self.skipped.contains_key(&check) {
            if is_waived { State::Waived } else { State::Skipped }
        } else if self.warned.contains(&check) {
            State::Warned
        } else if self.left_to_others.contains(&check) {
            State::OtherTeam
        } else if self.is_made(check) {
            State::Made
        } else {
            State::NotNeeded
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_one_flow_skips_is_listed_as_skipped_unless_it_is_waived() {
        let mut one = Coverage::default();
        one.made(Check::Stalls);
        one.made(Check::SameRows);
        let mut other = Coverage::default();
        other.skipped(Check::Stalls, "no roles");
        one.merge(&other);

        let state = |waivers: &BTreeMap<Check, String>, name: &str| {
            one.list(waivers).iter().find(|entry| entry.check.to_string() == name).unwrap().state
        };
        let none = BTreeMap::new();
        assert_eq!(state(&none, "stalls"), State::Skipped);
        assert_eq!(state(&none, "same_rows"), State::Made);
        assert_eq!(state(&none, "races"), State::NotNeeded);
        assert_eq!(state(&[(Check::Stalls, "known".to_owned())].into(), "stalls"), State::Waived);
    }
}
