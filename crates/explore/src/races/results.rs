//! The result of running steps, and what the difference between such results says about a race. No I/O.

use capture::StoredEvent;
use envelope::json::Json;
use sandbox::rows::{Rows, Unstable};

use crate::events::name_of;
use crate::report::races::Fault;

/// The result of one or two steps.
#[derive(Clone)]
pub(super) struct RunResult {
    /// The rows of the service's tables.
    pub(super) tables: Rows,
    /// Those rows, and one for each event and for each step that did not succeed. Results are compared by these.
    pub(super) rows: Rows,
    /// The ways that the steps took, such as `publishes PartRefused` or `place-order refuses`. Sorted.
    decisions: Vec<String>,
}

impl RunResult {
    pub(super) fn of_tables(tables: Rows) -> Self {
        Self { rows: tables.clone(), tables, decisions: Vec::new() }
    }

    pub(super) fn add_published(&mut self, event: &StoredEvent) {
        self.add_decision(format!("publishes {}", name_of(event)), event_row(event));
    }

    /// A scheduled event is no decision, because an earlier step may have left it.
    pub(super) fn add_scheduled(&mut self, event: &StoredEvent) {
        self.rows.add(&format!("schedules {}", name_of(event)), event_row(event));
    }

    pub(super) fn add_decision(&mut self, decision: String, row: Json) {
        self.rows.add(&decision, row);
        self.decisions.push(decision);
        self.decisions.sort();
    }
}

fn event_row(event: &StoredEvent) -> Json {
    let key = Json::String(event.metadata().key.clone());
    let data = Json::parse(&event.raw().body).unwrap_or_default();
    Json::Object(vec![("key".to_owned(), key), ("data".to_owned(), data)])
}

/// The rows that both have. Equal rows count one by one.
pub(super) fn intersection(one: &Rows, other: &Rows, unstable: &Unstable) -> Rows {
    let only_in_one = one.without(other, unstable);
    one.without(&only_in_one, unstable)
}

/// The results of two steps whose overlap gave the result of neither serial order.
pub(super) struct Evidence<'a> {
    /// The tables before either step.
    pub(super) before: &'a Rows,
    /// The result of each step without the other.
    pub(super) alone: [&'a RunResult; 2],
    /// The results of the serial orders. Each begins with the step at the same index of `alone`.
    pub(super) serial: [&'a RunResult; 2],
    pub(super) overlapped: &'a RunResult,
    pub(super) unstable: &'a Unstable,
}

impl Evidence<'_> {
    pub(super) fn fault(&self) -> Fault {
        if self.is_write_missing() {
            Fault::LostUpdate
        } else if self.did_both_act() {
            Fault::CheckThenAct
        } else {
            Fault::NotSerializable
        }
    }

    /// Whether both steps write one place, which then holds just what one step writes alone, as it does in no serial order.
    fn is_write_missing(&self) -> bool {
        let before = cells(self.before);
        let written = |result: &RunResult| cells(&result.tables).without(&before, self.unstable);
        let by_first = written(self.alone[0]);
        let by_second = written(self.alone[1]);
        let by_both = written(self.overlapped);

        let mut unexpected = by_both.clone();
        for serial in self.serial {
            unexpected = unexpected.without(&written(serial), self.unstable);
        }
        for by_one in [&by_first, &by_second] {
            for (table, cell) in intersection(&unexpected, by_one, self.unstable).iter() {
                let writes = |cells: &Rows| count_in_column(cells, table, cell);
                if writes(&by_both) < writes(&by_first) + writes(&by_second) {
                    return true;
                }
            }
        }
        false
    }

    /// Whether each step did what it does alone, although in both serial orders the later step goes another way or writes nothing.
    fn did_both_act(&self) -> bool {
        let mut undisturbed = self.alone[0].decisions.clone();
        undisturbed.extend_from_slice(&self.alone[1].decisions);
        undisturbed.sort();
        let later_step_yields = |(serial, earlier): (&RunResult, &RunResult)| {
            let writes_nothing = serial.tables.equals(&earlier.tables, self.unstable);
            let writes_if_overlapped = !self.overlapped.tables.equals(&earlier.tables, self.unstable);
            serial.decisions != undisturbed || (writes_nothing && writes_if_overlapped)
        };
        self.overlapped.decisions == undisturbed && self.serial.into_iter().zip(self.alone).all(later_step_yields)
    }
}

/// Splits each row into one for each column. A step may lose the update of one column and keep that of another, such as a version.
fn cells(rows: &Rows) -> Rows {
    let mut cells = Rows::default();
    for (table, row) in rows.iter() {
        for field in row.fields() {
            cells.add(table, Json::Object(vec![field.clone()]));
        }
    }
    cells
}

/// How many of the cells are in the same column as `cell`.
fn count_in_column(cells: &Rows, table: &str, cell: &Json) -> usize {
    let Some((column, _)) = cell.fields().first() else { return 0 };
    cells.iter().filter(|(other_table, other)| *other_table == table && other.get(column).is_some()).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(stock: &str, decisions: &[&str]) -> RunResult {
        let mut tables = Rows::default();
        tables.add("stock", Json::parse(stock.as_bytes()).unwrap());
        let mut result = RunResult::of_tables(tables);
        for decision in decisions {
            result.add_decision((*decision).to_owned(), Json::Null);
        }
        result
    }

    fn fault(alone: &RunResult, serial: &RunResult, overlapped: &RunResult) -> Fault {
        let before = result(r#"{"left": 1, "version": 0}"#, &[]).tables;
        let unstable = Unstable::default();
        Evidence { before: &before, alone: [alone, alone], serial: [serial, serial], overlapped, unstable: &unstable }
            .fault()
    }

    #[test]
    fn the_last_item_sold_twice_is_no_lost_update() {
        let alone = result(r#"{"left": 0, "version": 1}"#, &["sold"]);
        let serial = result(r#"{"left": 0, "version": 2}"#, &["sold", "refused"]);
        let sold_twice = result(r#"{"left": -1, "version": 2}"#, &["sold", "sold"]);
        assert_eq!(fault(&alone, &serial, &sold_twice), Fault::CheckThenAct);
        let refused_twice = result(r#"{"left": 1, "version": 2}"#, &["refused", "refused"]);
        assert_eq!(fault(&alone, &serial, &refused_twice), Fault::NotSerializable);
    }

    #[test]
    fn an_update_is_lost_even_if_another_column_counts_both_steps() {
        let alone = result(r#"{"left": 6, "version": 1}"#, &[]);
        let serial = result(r#"{"left": 11, "version": 2}"#, &[]);
        let overlapped = result(r#"{"left": 6, "version": 2}"#, &[]);
        assert_eq!(fault(&alone, &serial, &overlapped), Fault::LostUpdate);
    }
}
