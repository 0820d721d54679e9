//! Finds the whole numbers that only ever rise, from all updates that the steps of a search have made to a table. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::Difference;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rising {
    /// It rises by one with every update of the row's other values, whichever way those go.
    Version,
    /// It may be a tally, such as a number of attempts, or an amount that ought to fall again.
    Unclear,
}

/// Each update is given by the columns that it has changed in one row. A column that is not listed is an ordinary value.
pub(crate) fn classify(updates: &[Vec<Difference>]) -> BTreeMap<String, Rising> {
    let mut rises = BTreeMap::<&str, Vec<i64>>::new();
    let mut others = BTreeSet::new();
    for Difference { column, values, .. } in updates.iter().flatten() {
        let column = column.as_deref().unwrap_or_default();
        match values.each_ref().map(|value| value.parse::<i64>()) {
            [Ok(old), Ok(new)] if new > old => rises.entry(column).or_default().push(new.saturating_sub(old)),
            _ => others.extend([column]),
        }
    }
    let mut kinds = BTreeMap::new();
    for (column, rises) in rises.into_iter().filter(|(column, _)| !others.contains(column)) {
        let follows_others = rises.len() == updates.len() && !others.is_empty();
        let is_by_one = rises.iter().all(|rise| *rise == 1);
        if follows_others && is_by_one {
            kinds.insert(column.to_owned(), Rising::Version);
        } else if follows_others || is_by_one {
            kinds.insert(column.to_owned(), Rising::Unclear);
        }
    }
    kinds
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kind of the column `a`, after updates such as `a+1 b-4; a+1`.
    fn kind(updates: &str) -> Option<Rising> {
        let difference = |change: &str| Difference {
            column: Some(change[..1].to_owned()),
            row: None,
            values: ["0".to_owned(), change[1..].to_owned()],
        };
        let updates = Vec::from_iter(updates.split("; ").map(|update| update.split(' ').map(difference).collect()));
        classify(&updates).remove("a")
    }

    #[test]
    fn a_version_follows_every_update_and_an_amount_falls_or_rises_by_more() {
        assert_eq!(kind("a+1 b+4; a+1 b-4"), Some(Rising::Version));
        for unclear in ["a+1", "a+1; a+1", "a+1 b+4; b-4", "a+2 b+4; a+1 b-4"] {
            assert_eq!(kind(unclear), Some(Rising::Unclear), "{unclear}");
        }
        for amount in ["a+4", "a+1; a-1", "a+4 b+1; a+4 b+1"] {
            assert_eq!(kind(amount), None, "{amount}");
        }
    }
}
