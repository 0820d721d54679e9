//! Writes the tables of `docs/performance.md`. Each takes its figures out of the results, so that the details do not repeat them.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use crate::plot::number;
use crate::report::{Figure, Section};

/// The figures that follow the sagas on the page: the benchmark, the figure, and its description there.
const HEADLINES: [(&str, &str, &str); 6] = [
    ("Relay", "relay, events/s", "Publishing a backlog, events/s"),
    ("Consumer", "Subscriber, messages/s", "Consuming a backlog with a `Subscriber`, events/s"),
    ("Consumer", "BatchSubscriber, messages/s", "The same with a `BatchSubscriber`"),
    (
        "Consumer",
        "textbook consumer, one worker, messages/s",
        "The same without Sagamesh, with a commit for each event",
    ),
    ("Latency with sync always", "p50, ms", "From commit to stream at 200 events/s, p50, ms"),
    ("Latency with sync always", "p99, ms", "The same, p99"),
];

/// The system and the measure of a figure named `system: measure`.
fn cell(figure: &Figure) -> Option<(&str, &str)> {
    figure.name.split_once(": ")
}

/// A row for each system, then the ratios between them. The CPU time of single processes is left for the details.
pub(super) fn sagas(text: &mut String, section: &mut Section) -> fmt::Result {
    write!(text, "\n{}\n\n", section.caption())?;
    let is_part = |(_, measure): (&str, &str)| measure.starts_with("of which") || measure.starts_with("besides");
    let shown = section.figures.extract_if(.., |figure| !cell(figure).is_some_and(is_part));
    let (cells, ratios): (Vec<_>, Vec<_>) = shown.partition(|figure| cell(figure).is_some());
    let system = |figure: &Figure| cell(figure).unwrap_or_default().0.to_owned();
    for (index, row) in cells.chunk_by(|one, next| system(one) == system(next)).enumerate() {
        if index == 0 {
            let measures: Vec<_> = row.iter().filter_map(cell).map(|(_, measure)| measure).collect();
            writeln!(text, "| | {} |\n|---|{}", measures.join(" | "), "--:|".repeat(measures.len()))?;
        }
        writeln!(text, "| {} | {} |", system(&row[0]), row.iter().map(with_range).collect::<Vec<_>>().join(" | "))?;
    }
    writeln!(text)?;
    table(text, "ratio within each run", &ratios)
}

pub(super) fn headlines(text: &mut String, benchmarks: &mut BTreeMap<String, Section>) -> fmt::Result {
    let take = |(benchmark, name, description): (&str, &str, &str)| {
        let figure = benchmarks.get_mut(benchmark)?.figures.extract_if(.., |figure| figure.name == name).next()?;
        Some(Figure { name: description.to_owned(), ..figure })
    };
    writeln!(text)?;
    table(text, "measure", &HEADLINES.into_iter().filter_map(take).collect::<Vec<_>>())
}

pub(super) fn table(text: &mut String, head: &str, figures: &[Figure]) -> fmt::Result {
    writeln!(text, "| {head} | median (range) |\n|---|--:|")?;
    figures.iter().try_for_each(|figure| writeln!(text, "| {} | {} |", figure.name, with_range(figure)))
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
    fn systems_are_rows_and_only_their_parts_are_left_for_the_details() {
        let mut report = Report::default();
        report.section("Sagas: a load");
        report.value(&Series::of("a: rate", [100.0, 300.0, 200.0]), Goal::AtLeast(250.0));
        for (name, value) in
            [("a: p50", 1.0), ("a: of which x", 2.0), ("b: rate", 400.0), ("b: p50", 3.0), ("a / b", 0.5)]
        {
            report.series(&Series::of(name, [value; 3]));
        }
        let figures = report.figures().cloned().collect();
        let [title, build, machine] = ["a load", "0a1b", "2 cores"].map(str::to_owned);
        let (mut text, mut section) = (String::new(), Section { title, build, machine, figures });
        sagas(&mut text, &mut section).unwrap();
        let expected = "\n3 runs: a load.\nCommit 0a1b on 2 cores.\n\n\
                        | | rate | p50 |\n|---|--:|--:|\n\
                        | a | 200 (100 - 300) | 1.00 |\n\
                        | b | 400 | 3.00 |\n\n\
                        | ratio within each run | median (range) |\n|---|--:|\n\
                        | a / b | 0.50 |\n";
        assert_eq!(text, expected);
        assert_eq!(section.figures.iter().map(|figure| &figure.name).collect::<Vec<_>>(), ["a: of which x"]);
    }
}
