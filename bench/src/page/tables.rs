//! Writes results as Markdown tables. A figure named `system: measure` is a cell, and any other is a ratio between systems.

use crate::report::{Figure, Section};
use crate::sagas::kind::Kind;

/// The rows of the README: a system, what it changes from a new project's defaults, and its rivals.
const HEADLINES: [(Kind, &str, &[Kind]); 4] = [
    (Kind::PythonSteps, "none: a new project's defaults", &[Kind::DbosPython, Kind::DbosThreeServices]),
    (Kind::TypescriptSteps, "requests share transactions", &[Kind::Restate, Kind::RestateThreeServices]),
    (Kind::Mesh, "requests share transactions", &[Kind::RestateRust, Kind::DbosRust]),
    (Kind::MeshDeferred, "the same, and `tx.defer`", &[]),
];

/// The medians of the README's systems, as far as they were measured.
pub(super) fn headlines(sagas: &Section) -> String {
    let medians = |system: Kind| {
        let median = |measure| Some(cell(sagas, system.name(), measure)?.median);
        median("sagas/s, saturated").zip(median("p50 at 10/s, ms"))
    };
    let described =
        |rival: &Kind| medians(*rival).map(|(rate, p50)| format!("{}: {rate:.0}, {p50:.0} ms", rival.name()));
    let mut text =
        "\n| services | tuning | sagas a second | p50 latency at 10 a second | for comparison |\n".to_owned();
    text += "|---|---|--:|--:|---|\n";
    for (system, options, rivals) in HEADLINES {
        let Some((rate, p50)) = medians(system) else { continue };
        let comparison = Vec::from_iter(rivals.iter().filter_map(described)).join("; ");
        text += &format!("| {} | {options} | {rate:.0} | {p50:.0} ms | {comparison} |\n", system.name());
    }
    text
}

/// The caption, a row for each system, and then the ratios between them.
pub(super) fn all_figures(section: &Section) -> String {
    let cells = || section.figures.iter().filter_map(system_and_measure);
    let measures = distinct(cells().map(|(_, measure)| measure));
    let mut text = format!("\n{}\n\n", section.caption());
    text += &format!("| | {} |\n|---|{}\n", measures.join(" | "), "--:|".repeat(measures.len()));
    for system in distinct(cells().map(|(system, _)| system)) {
        let row = measures.iter().map(|measure| cell(section, system, measure).map(with_range).unwrap_or_default());
        text += &format!("| {system} | {} |\n", Vec::from_iter(row).join(" | "));
    }
    let ratios: Vec<_> = section.figures.iter().filter(|figure| system_and_measure(figure).is_none()).collect();
    if !ratios.is_empty() {
        text += "\n| ratio within each run | median (range) |\n|---|--:|\n";
        text.extend(ratios.into_iter().map(|ratio| format!("| {} | {} |\n", ratio.name, with_range(ratio))));
    }
    text
}

fn system_and_measure(figure: &Figure) -> Option<(&str, &str)> {
    figure.name.split_once(": ")
}

fn cell<'a>(section: &'a Section, system: &str, measure: &str) -> Option<&'a Figure> {
    section.figures.iter().find(|figure| system_and_measure(figure) == Some((system, measure)))
}

/// The names in the order of their first appearance.
fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = std::collections::HashSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}

fn with_range(Figure { median, min, max, .. }: &Figure) -> String {
    let [median, min, max] = [*median, *min, *max].map(number);
    if min == max { median } else { format!("{median} ({min} - {max})") }
}

/// Formats a number with about three significant digits.
fn number(value: f64) -> String {
    let decimals = match value {
        ..10.0 => 2,
        10.0..100.0 => 1,
        _ => 0,
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Report, Series};

    #[test]
    fn systems_are_rows_and_a_missing_figure_leaves_its_cell_empty() {
        let mut report = Report::default();
        report.section("Sagas: a load");
        report.series(&Series::of("a: rate", [100.0, 300.0, 200.0]));
        for (name, value) in [("a: p50", 1.0), ("b: p50", 53.84), ("a / b", 0.536)] {
            report.series(&Series::of(name, [value; 3]));
        }
        let figures = report.figures().cloned().collect();
        let [title, build, machine] = ["a load", "0a1b", "2 cores"].map(str::to_owned);
        let expected = "\n3 runs: a load.\nCommit 0a1b on 2 cores.\n\n\
                        | | rate | p50 |\n|---|--:|--:|\n\
                        | a | 200 (100 - 300) | 1.00 |\n\
                        | b |  | 53.8 |\n\n\
                        | ratio within each run | median (range) |\n|---|--:|\n\
                        | a / b | 0.54 |\n";
        assert_eq!(all_figures(&Section { title, build, machine, figures }), expected);
    }
}
