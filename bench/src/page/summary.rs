//! Writes the summary tables of `docs/performance.md`.

use std::fmt::{self, Write};

use super::{table, verdict};
use crate::plot::number;
use crate::report::{Figure, Section};

/// A benchmark with more goals than this lists only those that it misses.
const GOALS_LISTED: usize = 5;

/// A figure named `column: row`.
struct Cell<'a> {
    column: &'a str,
    row: &'a str,
    figure: &'a Figure,
}

/// All figures of a benchmark: first those that stand alone, then those named `column: row` in one table.
pub(super) fn side_by_side(text: &mut String, name: &str, section: &Section) -> fmt::Result {
    let runs = section.figures.first().map(|figure| figure.runs.len()).unwrap_or_default();
    let basis = if runs == 1 { "One run".to_owned() } else { format!("Medians and ranges of {runs} runs") };
    write!(text, "\n### {name}\n\n{basis}: {}.\n\n", section.title)?;
    let (mut alone, mut cells) = (Vec::new(), Vec::new());
    for figure in &section.figures {
        match figure.name.split_once(": ") {
            Some((column, row)) => cells.push(Cell { column, row, figure }),
            None => alone.push(figure),
        }
    }
    if !alone.is_empty() {
        table(text, alone)?;
        writeln!(text)?;
    }
    grid(text, &cells)
}

fn grid(text: &mut String, cells: &[Cell<'_>]) -> fmt::Result {
    let mut columns: Vec<&str> = cells.iter().map(|cell| cell.column).collect();
    columns.dedup();
    let has_goals = cells.iter().any(|cell| cell.figure.goal.is_some());
    let heads: Vec<&str> = columns.iter().copied().chain(has_goals.then_some("goal")).collect();
    writeln!(text, "| | {} |\n|---|{}", heads.join(" | "), "---|".repeat(heads.len()))?;
    for row in rows(cells) {
        let in_row = || cells.iter().filter(|cell| cell.row == row);
        let shown = |cell: &Cell<'_>| {
            let missed = if cell.figure.holds == Some(false) { " **missed**" } else { "" };
            format!("{}{missed}", with_range(cell.figure))
        };
        let of_column = |column: &&str| in_row().find(|cell| cell.column == *column).map(shown).unwrap_or_default();
        let goal = has_goals.then(|| in_row().find_map(|cell| cell.figure.goal.clone()).unwrap_or_default());
        let values: Vec<String> = columns.iter().map(of_column).chain(goal).collect();
        writeln!(text, "| {row} | {} |", values.join(" | "))?;
    }
    Ok(())
}

/// The row names in order. A row that only a later column has follows its predecessor in that column.
fn rows<'a>(cells: &[Cell<'a>]) -> Vec<&'a str> {
    let (mut rows, mut next) = (Vec::new(), 0);
    for cell in cells {
        let known = rows.iter().position(|row| *row == cell.row);
        if known.is_none() {
            rows.insert(next, cell.row);
        }
        next = known.unwrap_or(next) + 1;
    }
    rows
}

/// One table for the other benchmarks: the first rate of each, and its goals.
pub(super) fn goals(text: &mut String, benchmarks: &[(&str, &Section)]) -> fmt::Result {
    writeln!(text, "\n### Relay, consumer and the rest\n\n| | | median (range) | goal |\n|---|---|---|---|")?;
    for (name, Section { figures, .. }) in benchmarks {
        let rate = figures.iter().find(|figure| figure.goal.is_none() && is_own_rate(&figure.name));
        let mut goals: Vec<&Figure> = figures.iter().filter(|figure| figure.goal.is_some()).collect();
        let count = goals.len();
        if count > GOALS_LISTED {
            goals.retain(|figure| figure.holds == Some(false));
            writeln!(text, "| {name} | goals that hold | {} of {count} | |", count - goals.len())?;
        }
        for figure in rate.into_iter().chain(goals) {
            writeln!(text, "| {name} | {} | {} | {} |", figure.name, with_range(figure), verdict(figure))?;
        }
    }
    Ok(())
}

/// A rate of the mesh, as opposed to that of a baseline.
fn is_own_rate(name: &str) -> bool {
    name.ends_with("/s") && !name.starts_with("bare") && !name.starts_with("textbook")
}

fn with_range(Figure { median, min, max, .. }: &Figure) -> String {
    let [median, min, max] = [*median, *min, *max].map(number);
    if min == max { median } else { format!("{median} ({min} - {max})") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Goal, Report, Series};

    #[test]
    fn systems_are_columns_and_a_row_of_one_system_keeps_its_place() {
        let mut report = Report::default();
        report.section("Sagas: a load");
        report.value(&Series::of("a: rate", [100.0, 300.0, 200.0]), Goal::AtLeast(250.0));
        for (name, value) in [("a: last", 1.0), ("b: rate", 400.0), ("b: engine", 2.0), ("b: last", 3.0)] {
            report.series(&Series::of(name, [value; 3]));
        }
        let figures = report.figures().cloned().collect();
        let mut text = String::new();
        side_by_side(&mut text, "Sagas", &Section { title: "a load".to_owned(), figures, ..Section::default() })
            .unwrap();
        let expected = "\n### Sagas\n\nMedians and ranges of 3 runs: a load.\n\n\
                        | | a | b | goal |\n|---|---|---|---|\n\
                        | rate | 200 (100 - 300) **missed** | 400 | at least 250 |\n\
                        | engine |  | 2.00 |  |\n\
                        | last | 1.00 | 3.00 |  |\n";
        assert_eq!(text, expected);
    }
}
