//! Tells a flow's own writes from those of others, so that a replay makes only the latter. No I/O.
//!
//! Suppose that one step found a balance of 100 and left 80, and the next found 130. The replay loads 100. Before the second step
//! it changes 80 to 130. If fixed code has left 90 instead, that stays.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::layout::{Layout, Row};
use super::step::{RecordedStep, Writes};

/// Rows by their [id](Layout::id), with None for one that does not exist.
pub(super) type RowsById = BTreeMap<String, Option<Row>>;

/// A change that something outside the flow has made to one row.
#[derive(Serialize, Deserialize)]
pub(super) struct Change {
    pub(super) id: String,
    pub(super) old: Option<Row>,
    pub(super) new: Option<Row>,
}

impl Change {
    /// The row that results if the replay has `current` in place of the old one. What the replay has written differently stays,
    /// except for times, which differ in every run.
    pub(super) fn applied_to(&self, current: Option<&Row>, layout: &Layout) -> Option<Row> {
        match (current, &self.old, &self.new) {
            (Some(current), Some(old), Some(new)) => {
                let mut merged = new.clone();
                for (column, value) in &mut merged {
                    let (Some(own), Some(old)) = (current.get(column), old.get(column)) else { continue };
                    let is_new_time = layout.is_time(column) && value != old;
                    if own != old && !is_new_time {
                        value.clone_from(own);
                    }
                }
                Some(merged)
            }
            (Some(_), Some(_), None) | (None, None, _) => self.new.clone(),
            (Some(_), None, _) | (None, Some(_), _) => current.cloned(),
        }
    }
}

/// The changes that a replay makes to one table around one step.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StepPlan {
    pub(super) at: i64,
    /// The rows of which the flow knew nothing before. They are loaded before its first step.
    #[serde(skip)]
    pub(super) first_found: Vec<Row>,
    pub(super) before: Vec<Change>,
    pub(super) concurrent: Vec<Change>,
    /// The rows that the step found and did not write.
    pub(super) only_read: Vec<Row>,
    pub(super) inserted: Vec<Row>,
    /// The step's rows as it left them in production.
    pub(super) left: RowsById,
}

/// Plans each of these steps, which are in order.
pub(super) fn plan(layout: &Layout, steps: &[RecordedStep]) -> Vec<StepPlan> {
    let mut known = RowsById::new();
    let mut plans = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        let mut plan = StepPlan { at: step.at, ..StepPlan::default() };
        // A row that the step would have found, and did not, was deleted meanwhile.
        let selected = known.iter().filter(|(_, row)| row.as_ref().is_some_and(|row| step.selects(row)));
        let mut rows: RowsById = selected.map(|(id, _)| (id.clone(), None)).collect();
        rows.extend(step.found.iter().map(|row| (layout.id(row), Some(row.clone()))));
        for (id, new) in &rows {
            let was_absent = |row: &Row| steps[..index].iter().any(|earlier| earlier.selects(row));
            match (known.get(id), new) {
                (None, Some(row)) if !was_absent(row) => plan.first_found.push(row.clone()),
                (Some(old), _) if old == new => {}
                (old, _) => plan.before.push(Change { id: id.clone(), old: old.cloned().flatten(), new: new.clone() }),
            }
        }
        plan.concurrent = apply(layout, &step.concurrent, &mut rows);
        let own = apply(layout, &step.own, &mut rows);
        let is_only_read = |row: &&Row| own.iter().all(|change| change.id != layout.id(row));
        plan.only_read = step.found.iter().filter(is_only_read).cloned().collect();
        plan.inserted = own.into_iter().filter(|change| change.old.is_none()).filter_map(|change| change.new).collect();
        known.extend(rows.clone());
        plan.left = rows;
        plans.push(plan);
    }
    plans
}

fn apply(layout: &Layout, writes: &Writes, rows: &mut RowsById) -> Vec<Change> {
    let change = |(row, exists): (&Row, bool)| {
        let id = layout.id(row);
        let new = exists.then(|| row.clone());
        Change { old: rows.insert(id.clone(), new.clone()).flatten(), id, new }
    };
    writes.rows().map(change).collect()
}
