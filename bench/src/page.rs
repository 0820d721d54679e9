//! Generates the summary in `docs/performance.md`, and the page of all figures and plots, from the results file.

mod summary;

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::plot::{self, number};
use crate::report::{Figure, Results, Section, Timeline};

/// The markers around the generated part of the page.
const BEGIN: &str = "<!-- results: written by `cargo xtask bench page` -->";
const END: &str = "<!-- end of the results -->";
const DETAILS: &str = "details.md";
const DETAILS_HEAD: &str = "# All benchmark figures\n\n<!-- written by `cargo xtask bench page` -->\n\n\
                            [Performance](../performance.md) has the method and the figures of whole sagas.";

/// The paths of the page and of the folder with its results and plots.
#[derive(Debug)]
struct Paths {
    page: PathBuf,
    folder: PathBuf,
}

/// The generated text of the page, and the other generated files by name.
#[derive(Debug, PartialEq)]
struct Generated {
    text: String,
    files: Vec<(String, String)>,
}

impl Paths {
    fn ours() -> Self {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
        Self { page: docs.join("performance.md"), folder: docs.join("performance") }
    }

    /// Generates the page and its files in memory.
    fn generated(&self) -> anyhow::Result<Generated> {
        let results = Results::read(&self.folder.join("results.json"))?;
        let page = std::fs::read_to_string(&self.page)?;
        let (before, rest) = page.split_once(BEGIN).with_context(|| format!("the page has no line {BEGIN}"))?;
        let (_, after) = rest.split_once(END).with_context(|| format!("the page has no line {END}"))?;
        let mut benchmarks: Vec<_> =
            results.benchmarks.iter().map(|(name, section)| (name.as_str(), section)).collect();
        benchmarks.sort_by_key(|(name, _)| place(name));
        let (sagas, others): (Vec<_>, Vec<_>) = benchmarks.into_iter().partition(|(name, _)| saga_rank(name).is_some());

        let mut text = format!("{before}{BEGIN}\n\n{}.\n", results.machine);
        for (name, section) in sagas {
            summary::side_by_side(&mut text, name, section)?;
        }
        summary::goals(&mut text, &others)?;
        write!(text, "\n[All figures and plots](performance/{DETAILS})\n\n{END}{after}")?;

        let (mut details, mut files) = (format!("{DETAILS_HEAD}\n\n{}.\n", results.machine), Vec::new());
        for (name, section) in others {
            write!(details, "\n## {name}: {}\n\n", section.title)?;
            for (file, plot) in plots_of(name, section) {
                write!(details, "![{name}]({file})\n\n")?;
                files.push((file, plot));
            }
            table(&mut details, &section.figures)?;
        }
        files.push((DETAILS.to_owned(), details));
        Ok(Generated { text, files })
    }
}

/// Writes tables and plots.
pub(crate) fn write() -> anyhow::Result<()> {
    let place = Paths::ours();
    let generated = place.generated()?;
    for (file, text) in generated.files {
        std::fs::write(place.folder.join(file), text)?;
    }
    std::fs::write(&place.page, generated.text)?;
    Ok(())
}

/// The position of a saga benchmark on the page; `None` for other benchmarks.
fn saga_rank(name: &str) -> Option<usize> {
    ["Sagas", "Overload"].iter().position(|first| name.starts_with(first))
}

/// The sort key: sagas first, `P2` before `P10`, and unnumbered benchmarks last.
fn place(name: &str) -> (usize, u32, String) {
    let number = name.strip_prefix('P').and_then(|rest| rest.split(' ').next()?.parse().ok());
    (saga_rank(name).unwrap_or(usize::MAX), number.unwrap_or(u32::MAX), name.to_owned())
}

fn table<'a>(text: &mut String, figures: impl IntoIterator<Item = &'a Figure>) -> std::fmt::Result {
    writeln!(text, "| | median | range | runs | goal |\n|---|---|---|---|---|")?;
    for figure @ Figure { name, median, min, max, runs, .. } in figures {
        let range = if runs.len() > 1 { format!("{} - {}", number(*min), number(*max)) } else { String::new() };
        writeln!(text, "| {name} | {} | {range} | {} | {} |", number(*median), runs.len(), verdict(figure))?;
    }
    Ok(())
}

fn verdict(Figure { goal, holds, aim, .. }: &Figure) -> String {
    let Some(goal) = goal else { return String::new() };
    let must = format!("{goal}: {}", if *holds == Some(true) { "holds" } else { "**missed**" });
    match aim {
        Some(aim) => format!("{must}; aim {}: {}", aim.goal, if aim.holds { "reached" } else { "not reached" }),
        None => must,
    }
}

/// Plots rates as bars, and timelines as lines with one plot per kind of measurement.
fn plots_of(name: &str, section: &Section) -> Vec<(String, String)> {
    let file = name.to_lowercase().replace(' ', "-");
    let mut rates: Vec<&Figure> = section.figures.iter().filter(|figure| figure.name.ends_with("/s")).collect();
    rates.sort_by(|one, two| two.median.total_cmp(&one.median));
    let mut plots = Vec::new();
    if rates.len() > 1 {
        plots.push((format!("{file}.svg"), plot::bars(&rates)));
    }
    let kind =
        |timeline: &Timeline| timeline.name.split_once(", ").map(|(_, kind)| kind.to_owned()).unwrap_or_default();
    let mut kinds: Vec<String> = section.timelines.iter().map(kind).collect();
    kinds.sort_unstable();
    kinds.dedup();
    for wanted in kinds {
        let lines: Vec<&Timeline> = section.timelines.iter().filter(|timeline| kind(timeline) == wanted).collect();
        plots.push((format!("{file}-{}.svg", wanted.replace(' ', "-")), plot::lines(&lines)));
    }
    plots
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_shows_the_results() {
        let place = Paths::ours();
        let generated = place.generated().unwrap();
        let stale = "run `cargo xtask bench page`";
        assert_eq!(std::fs::read_to_string(&place.page).unwrap(), generated.text, "{stale}");
        for (file, text) in generated.files {
            assert_eq!(std::fs::read_to_string(place.folder.join(&file)).unwrap(), text, "{file}: {stale}");
        }
    }

    #[test]
    fn sagas_come_first_and_the_others_in_the_order_of_their_numbers() {
        let mut names = ["Soak", "P10", "Overload", "P4 sync always", "Sagas", "P2", "P4 default sync"];
        names.sort_by_key(|name| super::place(name));
        assert_eq!(names, ["Sagas", "Overload", "P2", "P4 default sync", "P4 sync always", "P10", "Soak"]);
    }
}
