//! Folds like rows of a timeline into one, so that a flow of fifty parts reads like one of three.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

/// Fewer like rows than this are shown one by one.
const FOLDED_FROM: usize = 4;

/// Groups the positions of rows by what makes them alike, in the order of each group's first row. A row without a likeness, or with
/// too few like it, is a group of its own.
pub fn fold_alike<K: Eq + Hash>(likenesses: impl IntoIterator<Item = Option<K>>) -> Vec<Vec<usize>> {
    let mut alike = HashMap::<K, Vec<usize>>::new();
    let mut groups = Vec::new();
    for (at, likeness) in likenesses.into_iter().enumerate() {
        match likeness {
            Some(likeness) => alike.entry(likeness).or_default().push(at),
            None => groups.push(vec![at]),
        }
    }
    for rows in alike.into_values() {
        if rows.len() < FOLDED_FROM {
            groups.extend(rows.into_iter().map(|at| vec![at]));
        } else {
            groups.push(rows);
        }
    }
    groups.sort_unstable_by_key(|rows| rows[0]);
    groups
}

/// As [`fold_alike`] for a flow's events, each with whether it is about the flow's own key.
///
/// A new line about the flow itself, such as the start of a second vote, closes the groups above it. So no event is
/// folded into a line that stands before the round to which it belongs.
pub fn fold_rounds<K: Eq + Hash>(rows: impl IntoIterator<Item = (Option<K>, bool)>) -> Vec<Vec<usize>> {
    let rows: Vec<(Option<K>, bool)> = rows.into_iter().collect();
    let lines = fold_alike(rows.iter().map(|(likeness, _)| likeness.as_ref()));
    let firsts: HashSet<usize> = lines.iter().map(|line| line[0]).collect();
    let mut round = 0;
    fold_alike(rows.iter().enumerate().map(|(at, (likeness, is_about_flow))| {
        let likeness = likeness.as_ref()?;
        round += usize::from(*is_about_flow && firsts.contains(&at));
        Some((likeness, round))
    }))
}
