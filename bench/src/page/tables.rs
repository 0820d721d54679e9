//! Writes results as Markdown tables. A figure named `system: measure` is a cell, and any other is a ratio between systems.

use crate::report::{Figure, Section};
use crate::sagas::curve::{self, IN_FLIGHT, Point, THROUGHPUT};
use crate::sagas::kind::Kind;

/// A row of the README.
struct Headline {
    system: Kind,
    /// Its options beyond a new project's defaults.
    tuning: &'static str,
    /// The faster one, where a language has two.
    rival: Kind,
}

const HEADLINES: [Headline; 4] = [
    Headline { system: Kind::Mesh, tuning: "requests share transactions", rival: Kind::RestateRust },
    Headline { system: Kind::MeshDeferred, tuning: "the same, and `tx.defer`", rival: Kind::RestateRust },
    Headline { system: Kind::TypescriptSteps, tuning: "requests share transactions", rival: Kind::Restate },
    Headline { system: Kind::PythonSteps, tuning: "none: a new project's defaults", rival: Kind::DbosPython },
];

/// The medians of the README's systems, as far as they were measured.
pub(super) fn headlines(sagas: &Section) -> String {
    let mut text =
        "\n| three services | tuning | sagas a second | against one process |\n|---|---|--:|---|\n".to_owned();
    for Headline { system, tuning, rival } in HEADLINES {
        let Some(throughput) = sagas.cell(system.name(), THROUGHPUT) else { continue };
        let name = system.ratio_name(THROUGHPUT, rival);
        let Some(ratio) = sagas.figures.iter().find(|figure| figure.name == name) else { continue };
        let comparison = format!("{:.1} times {}", ratio.median, rival.name());
        text += &format!("| {} | {tuning} | {:.0} | {comparison} |\n", system.name(), throughput.median);
    }
    text
}

/// The figures of each system's best point and the ratios, and then the medians of all points.
pub(super) fn curves(sagas: &Section) -> String {
    let is_of_a_point = |figure: &Figure| system_and_measure(figure).is_some_and(|(_, it)| curve::is_of_a_point(it));
    let mut best = sagas.clone();
    best.figures.retain(|figure| !is_of_a_point(figure));
    let mut text = all_figures(&best);
    let columns = IN_FLIGHT.map(|count| format!("{count} in flight")).join(" | ");
    text += &format!("\n| sagas/s; p50 and p99 in ms | {columns} |\n|---|{}\n", "--:|".repeat(IN_FLIGHT.len()));
    for system in distinct(sagas.figures.iter().filter_map(system_and_measure).map(|(system, _)| system)) {
        let described = |Point { throughput, p50, p99 }| format!("{throughput:.0}; {p50:.0}, {p99:.0}");
        let row = IN_FLIGHT.map(|count| Point::read(sagas, system, count).map(described).unwrap_or_default());
        text += &format!("| {system} | {} |\n", row.join(" | "));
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
        let row = measures.iter().map(|measure| section.cell(system, measure).map(with_range).unwrap_or_default());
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
