//! `replay --against`: compares what each flow writes to the services' tables with what it writes in another build.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use cli_base::output::Escaped;
use sandbox::rows::{Rows, Unstable};
use serde::Serialize;
use uuid::Uuid;

/// The most flows, and rows of each build, that the text shows. JSON has all.
const SHOWN_MAX: usize = 5;

/// Follows the name of a table, for the rows that a flow has removed from it.
pub(super) const REMOVED: &str = " (replaced or deleted)";

/// The rows that each flow of a file wrote, by service.
pub(super) type Written = Vec<(Uuid, BTreeMap<String, Rows>)>;

#[derive(Debug, Default, Serialize)]
pub(super) struct Comparison {
    /// The folder of the other build.
    pub(super) against: PathBuf,
    flows: usize,
    pub(super) differences: Vec<Difference>,
    /// The values in which two runs of the other build differ, as `<service>: <table>/<column>`.
    not_compared: BTreeSet<String>,
}

/// The rows that only one of the builds wrote for a flow.
#[derive(Debug, Serialize)]
pub(super) struct Difference {
    flow_id: Uuid,
    service: String,
    other: Vec<String>,
    this: Vec<String>,
}

impl Comparison {
    pub(super) fn new(against: PathBuf) -> Self {
        Self { against, ..Self::default() }
    }

    /// Adds a file. The other build has run it twice, which shows the values that differ anyway.
    pub(super) fn add(&mut self, [other, again]: &[Written; 2], this: &Written) {
        let mut unstable = BTreeMap::<&String, Unstable>::new();
        let none = Rows::default();
        for ((_, one), (_, again)) in other.iter().zip(again) {
            for ((service, one), again) in one.iter().zip(again.values()) {
                unstable.entry(service).or_default().learn(one, again);
            }
        }
        for ((flow_id, other), (_, this)) in other.iter().zip(this) {
            self.flows += 1;
            for service in BTreeSet::from_iter(other.keys().chain(this.keys())) {
                let [old, new] = [other, this].map(|it| it.get(service).unwrap_or(&none));
                let unstable = unstable.entry(service).or_default();
                if !old.equals(new, unstable) {
                    let other = old.without(new, unstable).lines();
                    let this = new.without(old, unstable).lines();
                    self.differences.push(Difference { flow_id: *flow_id, service: service.clone(), other, this });
                }
            }
        }
        for (service, unstable) in unstable {
            let names = unstable.names().map(|name| name.replace(REMOVED, ""));
            self.not_compared.extend(names.map(|name| format!("{service}: {name}")));
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Difference { flow_id, service, other, this } in self.differences.iter().take(SHOWN_MAX) {
            writeln!(f, "\nflow {flow_id} writes other rows in {}", Escaped(service))?;
            for (mark, rows) in [('-', other), ('+', this)] {
                rows.iter().take(SHOWN_MAX).try_for_each(|row| writeln!(f, "  {mark} {}", Escaped(row)))?;
                if rows.len() > SHOWN_MAX {
                    writeln!(f, "  {mark} and {} more, which --json lists", rows.len() - SHOWN_MAX)?;
                }
            }
        }
        let differing = BTreeSet::from_iter(self.differences.iter().map(|it| it.flow_id)).len();
        writeln!(
            f,
            "\nflows that write other rows than in {}: {differing} of {}",
            Escaped(self.against.display()),
            self.flows
        )?;
        if !self.not_compared.is_empty() {
            let names = Vec::from_iter(self.not_compared.iter().map(String::as_str)).join(", ");
            writeln!(f, "not compared, as they differ from run to run: {}", Escaped(names))?;
        }
        Ok(())
    }
}
