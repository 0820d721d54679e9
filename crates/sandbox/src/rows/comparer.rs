//! Decides which rows of one table are equal, for `explore`, its races and `replay`. No I/O.

use std::collections::{BTreeMap, BTreeSet};

/// The values of a row as texts, by column. Those within JSON have a path, such as `data.amount.cents`.
pub type Row = BTreeMap<String, String>;

/// Compares the rows of one table.
#[derive(Debug, Clone, Default)]
pub struct Comparer {
    /// The columns and paths that do not count, with all that lies within them.
    pub ignored: BTreeSet<String>,
}

impl Comparer {
    /// The values of a row that count.
    pub fn counted<'r>(&self, row: &'r Row) -> BTreeMap<&'r str, &'r str> {
        let counts = |path: &str| !self.ignored.iter().any(|column| is_within(path, column));
        row.iter().filter(|(path, _)| counts(path)).map(|(path, value)| (path.as_str(), value.as_str())).collect()
    }

    /// The positions of the rows that `others` lacks. Equal rows count one by one.
    pub fn lacking(&self, rows: &[Row], others: &[Row]) -> Vec<usize> {
        let mut available = BTreeMap::<_, usize>::new();
        for row in others {
            *available.entry(self.counted(row)).or_default() += 1;
        }
        let mut lacking = Vec::new();
        for (position, row) in rows.iter().enumerate() {
            match available.get_mut(&self.counted(row)) {
                Some(count @ 1..) => *count -= 1,
                _ => lacking.push(position),
            }
        }
        lacking
    }

    /// The paths on which two runs of the same code disagree. Rows are not paired, because their key may be such a value.
    pub fn unstable(&self, one: &[Row], other: &[Row]) -> BTreeSet<String> {
        let one = self.values_by_path(one);
        let other = self.values_by_path(other);
        let mut unstable = BTreeSet::new();
        for &path in one.keys().chain(other.keys()) {
            let path = match (one.get(path), other.get(path)) {
                (Some(one), Some(other)) if one == other => continue,
                (Some(_), Some(_)) => path,
                // The name of a field differs, as in a map by id.
                _ => path.rsplit_once('.').map_or(path, |(above, _)| above),
            };
            unstable.insert(path.to_owned());
        }
        unstable
    }

    /// The values that count in any of the rows, sorted.
    pub fn values_by_path<'r>(&self, rows: impl IntoIterator<Item = &'r Row>) -> BTreeMap<&'r str, Vec<&'r str>> {
        let mut values = BTreeMap::<_, Vec<_>>::new();
        for (path, value) in rows.into_iter().flat_map(|row| self.counted(row)) {
            values.entry(path).or_default().push(value);
        }
        values.values_mut().for_each(|values| values.sort_unstable());
        values
    }
}

/// Whether `path` is this column, or lies within its JSON.
pub fn is_within(path: &str, column: &str) -> bool {
    path.strip_prefix(column).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// A number of JSON in a form in which `1.50` equals `1.5`.
pub fn plain_number(literal: &str) -> &str {
    let is_decimal = literal.contains('.') && !literal.contains(['e', 'E']);
    if is_decimal { literal.trim_end_matches('0').trim_end_matches('.') } else { literal }
}
