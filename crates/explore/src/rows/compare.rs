//! Says in which rows and columns two contents of one table differ. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use sandbox::rows::{Comparer, Row};
use serde::Serialize;

use super::values::has_generated_id;
use crate::database::Layout;

const NO_ROW: &str = "no such row";

/// A column of one row, or of all rows that no key tells apart.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) row: Option<String>,
    pub(crate) column: String,
}

/// The values of a table that count.
pub(crate) type Cells = BTreeMap<Place, String>;

/// One place in which two contents of a table differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Difference {
    /// None if a whole row is missing on one side.
    pub(crate) column: Option<String>,
    /// The row's primary key, if the table has one.
    pub(crate) row: Option<String>,
    pub(crate) values: [String; 2],
}

/// A table, with the columns that do not count.
pub(crate) struct Comparison<'a> {
    pub(crate) layout: &'a Layout,
    pub(crate) comparer: Comparer,
}

/// The rows of two contents that have no equal in the other.
struct Unequal<'r> {
    pairs: Vec<(&'r Row, &'r Row)>,
    only_first: Vec<&'r Row>,
    only_second: Vec<&'r Row>,
}

impl Comparison<'_> {
    /// All differences between the rows that two interleavings have left. `start` has the rows on which both began.
    pub(crate) fn between(&self, start: &[Row], first: &[Row], second: &[Row]) -> Vec<Difference> {
        let first = self.without_new_numbers(start, first);
        let second = self.without_new_numbers(start, second);
        let Unequal { pairs, only_first, only_second } = self.unequal(&first, &second);
        let mut differences = Vec::from_iter(pairs.into_iter().flat_map(|(one, other)| self.of_rows(one, other)));
        differences.extend(only_first.into_iter().map(|row| self.missing([self.describe(row), NO_ROW.to_owned()])));
        differences.extend(only_second.into_iter().map(|row| self.missing([NO_ROW.to_owned(), self.describe(row)])));
        differences
    }

    /// How the rows that were there at the `start` have changed. Those with one of `own_keys` in their key are the flow's own.
    pub(crate) fn of_shared_rows(&self, start: &[Row], end: &[Row], own_keys: &[&str]) -> Vec<Difference> {
        let Unequal { pairs, only_first, .. } = self.unequal(start, end);
        let is_shared = |row: &Row| self.layout.key_of(row).is_none_or(|key| !mentions(&key, own_keys));
        let mut differences = Vec::new();
        for (before, after) in pairs.into_iter().filter(|(before, _)| is_shared(before)) {
            differences.extend(self.of_rows(before, after));
        }
        for row in only_first.into_iter().filter(|row| is_shared(row)) {
            differences.push(self.missing([self.describe(row), NO_ROW.to_owned()]));
        }
        differences
    }

    /// The amounts that are left in shared rows which the flow has itself inserted, as with the first payout to an account.
    ///
    /// `history` has the table after each step, from the start. An amount that was last lowered, and not to zero, was not given
    /// back exactly. Any other number may be the row's default.
    pub(crate) fn of_inserted_rows(&self, history: &[&[Row]], own_keys: &[&str]) -> Vec<Difference> {
        let [start, .., end] = history else { return Vec::new() };
        let is_own = |row: &Row| row.values().any(|value| mentions(value, own_keys) || has_generated_id(value));
        let mut differences = Vec::new();
        for row in end.iter().filter(|row| !is_own(row)) {
            let Some(key) = self.layout.key_of(row).filter(|key| self.find(start, key).is_none()) else { continue };
            for (column, value) in self.comparer.counted(row) {
                let amounts = history.iter().filter_map(|rows| self.find(rows, &key)?.get(column)?.parse::<f64>().ok());
                let mut amounts = Vec::from_iter(amounts);
                amounts.dedup();
                if matches!(amounts[..], [.., before, last] if last < before && last != 0.0) {
                    let values = ["0".to_owned(), value.to_owned()];
                    differences.push(Difference { column: Some(column.to_owned()), row: Some(key.clone()), values });
                }
            }
        }
        differences
    }

    /// For each row that a step has updated, the columns that it has changed.
    pub(crate) fn updates(&self, before: &[Row], after: &[Row]) -> Vec<Vec<Difference>> {
        self.unequal(before, after).pairs.into_iter().map(|(before, after)| self.of_rows(before, after)).collect()
    }

    /// The columns in which two runs of the same steps differ.
    pub(crate) fn unstable(&self, one: &[Row], other: &[Row]) -> BTreeSet<String> {
        self.comparer.unstable(&self.without_new_numbers(&[], one), &self.without_new_numbers(&[], other))
    }

    /// Lets a value be followed through many contents, which all began with the rows of `start`.
    pub(crate) fn cells(&self, start: &[Row], rows: &[Row]) -> Cells {
        let mut by_key = BTreeMap::<_, Vec<Row>>::new();
        for row in self.without_new_numbers(start, rows) {
            by_key.entry(self.layout.key_of(&row)).or_default().push(row);
        }
        let mut cells = Cells::new();
        for (key, rows) in by_key {
            for (column, values) in self.comparer.values_by_path(&rows) {
                cells.insert(Place { row: key.clone(), column: column.to_owned() }, values.join(", "));
            }
        }
        cells
    }

    fn unequal<'r>(&self, first: &'r [Row], second: &'r [Row]) -> Unequal<'r> {
        let mut only_first = self.lacking(first, second);
        let mut only_second = self.lacking(second, first);
        let mut pairs = Vec::new();
        only_first.retain(|row| {
            let key = self.layout.key_of(row);
            let candidates = only_second.iter().enumerate().filter(|(_, other)| self.layout.key_of(other) == key);
            let closest = candidates.min_by_key(|(_, other)| self.of_rows(row, other).len()).map(|(index, _)| index);
            pairs.extend(closest.map(|index| (*row, only_second.remove(index))));
            closest.is_none()
        });
        Unequal { pairs, only_first, only_second }
    }

    fn lacking<'r>(&self, rows: &'r [Row], others: &[Row]) -> Vec<&'r Row> {
        self.comparer.lacking(rows, others).into_iter().map(|position| &rows[position]).collect()
    }

    fn of_rows(&self, one: &Row, other: &Row) -> Vec<Difference> {
        let first = self.comparer.counted(one);
        let second = self.comparer.counted(other);
        let columns = BTreeSet::from_iter(first.keys().chain(second.keys()).copied());
        let difference = |column: &str| Difference {
            column: Some(column.to_owned()),
            row: self.layout.key_of(one),
            values: [&first, &second].map(|row| row.get(column).copied().unwrap_or("null").to_owned()),
        };
        columns.into_iter().filter(|column| first.get(column) != second.get(column)).map(difference).collect()
    }

    /// Hides the numbers of the rows that an interleaving has inserted, which only tell in which sequence it did so.
    fn without_new_numbers(&self, start: &[Row], rows: &[Row]) -> Vec<Row> {
        let old_keys = BTreeSet::from_iter(start.iter().filter_map(|row| self.layout.key_of(row)));
        let mut rows = rows.to_vec();
        for row in &mut rows {
            let is_old = self.layout.key_of(row).is_some_and(|key| old_keys.contains(&key));
            for column in self.layout.numbered.iter().filter(|column| !is_old || !self.layout.key.contains(column)) {
                row.entry(column.clone()).and_modify(|value| *value = "<number>".to_owned());
            }
        }
        rows
    }

    fn find<'r>(&self, rows: &'r [Row], key: &str) -> Option<&'r Row> {
        rows.iter().find(|row| self.layout.key_of(row).as_deref() == Some(key))
    }

    fn describe(&self, row: &Row) -> String {
        let values = self.comparer.counted(row).into_iter().map(|(column, value)| format!("{column} = {value}"));
        format!("({})", Vec::from_iter(values).join(", "))
    }

    fn missing(&self, values: [String; 2]) -> Difference {
        Difference { column: None, row: None, values }
    }
}

/// Whether a text has one of these keys as a whole, and not only as a part of a word or a number.
fn mentions(text: &str, keys: &[&str]) -> bool {
    let stands_alone = |(at, key): (usize, &str)| {
        !text[..at].ends_with(char::is_alphanumeric) && !text[at + key.len()..].starts_with(char::is_alphanumeric)
    };
    keys.iter().any(|key| text.match_indices(key).any(stands_alone))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows such as `id=1 free=5; id=2 free=7`.
    fn rows(text: &str) -> Vec<Row> {
        let value = |pair: &str| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).unwrap();
        text.split("; ").filter(|row| !row.is_empty()).map(|row| row.split(' ').map(value).collect()).collect()
    }

    /// Describes what `compare` finds in a table whose key is `id`, which is numbered, and whose column `note` is waived.
    fn found(compare: impl Fn(&Comparison<'_>) -> Vec<Difference>) -> String {
        let layout = Layout { key: vec!["id".into()], numbered: vec!["id".into()], ..Layout::default() };
        let differences =
            compare(&Comparison { layout: &layout, comparer: Comparer { ignored: ["note".to_owned()].into() } });
        let describe =
            |it: &Difference| format!("{}: {}", it.column.as_deref().unwrap_or("row"), it.values.join(" / "));
        Vec::from_iter(differences.iter().map(describe)).join("; ")
    }

    #[test]
    fn two_orders_may_number_their_new_rows_differently_and_nothing_else() {
        for (start, first, second, expected) in [
            ("", "id=1 n=5; id=2 n=7", "id=1 n=7; id=2 n=5", ""),
            ("id=1 n=0; id=2 n=0", "id=1 n=5; id=2 n=7", "id=1 n=7; id=2 n=5", "n: 5 / 7; n: 7 / 5"),
            ("", "id=1 n=5 note.by=a", "id=1 n=6 note.by=b", "n: 5 / 6"),
            ("", "id=1 n=5; id=2 n=5", "id=1 n=5", "row: (id = <number>, n = 5) / no such row"),
        ] {
            assert_eq!(found(|it| it.between(&rows(start), &rows(first), &rows(second))), expected);
        }
    }

    #[test]
    fn only_rows_that_other_flows_share_have_to_be_restored() {
        for (start, end, expected) in [
            ("id=mug free=5", "id=mug free=5; id=x free=1", ""),
            ("id=mug free=5", "id=mug free=4", "free: 5 / 4"),
            ("id=order-7 paid=1", "id=order-7 paid=0", ""),
            ("id=order-77 paid=1", "", "row: (id = order-77, paid = 1) / no such row"),
        ] {
            assert_eq!(found(|it| it.of_shared_rows(&rows(start), &rows(end), &["order-7"])), expected);
        }
    }

    #[test]
    fn an_amount_in_a_new_shared_row_has_to_return_to_zero() {
        for (history, expected) in [
            (["", "id=ada cents=9", "id=ada cents=0"], ""),
            (["", "id=ada cents=9", "id=ada cents=2"], "cents: 0 / 2"),
            (["", "id=ada free=91", "id=ada free=100"], ""),
            (["", "id=order-7 cents=9", "id=order-7 cents=2"], ""),
        ] {
            let history = history.map(rows);
            assert_eq!(found(|it| it.of_inserted_rows(&history.each_ref().map(Vec::as_slice), &["order-7"])), expected);
        }
    }
}
