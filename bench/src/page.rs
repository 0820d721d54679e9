//! Generates the summary in `docs/performance.md`, and the page of all figures and plots, from the results file.

mod summary;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::plot;
use crate::report::{Figure, Results, Section};

/// Ends a generated part of the page.
const END: &str = "<!-- end -->";
const DETAILS: &str = "details.md";
const DETAILS_HEAD: &str = "# More benchmark figures\n\n<!-- generated: this page, by `cargo xtask bench page` -->\n\n\
                            [Performance](../performance.md) has the main figures and the method. Under Sagas are the \
                            CPU milliseconds per saga of each process, saturated.\n";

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
        let Results { mut benchmarks } = Results::read(&self.folder.join("results.json"))?;
        let mut plots: BTreeMap<_, _> =
            benchmarks.iter().map(|(name, section)| (name.clone(), plot_of(section))).collect();
        let captions: Vec<_> = benchmarks.values().map(Section::caption).collect();

        let (mut sagas, mut headlines) = (String::new(), String::new());
        summary::sagas(&mut sagas, benchmarks.get_mut("Sagas").context("the results have no sagas")?)?;
        summary::headlines(&mut headlines, &mut benchmarks)?;
        let text = fill(&fill(&std::fs::read_to_string(&self.page)?, "sagas", &sagas)?, "headlines", &headlines)?;

        let (mut details, mut files) = (DETAILS_HEAD.to_owned(), Vec::new());
        for ((name, section), caption) in benchmarks.iter().zip(captions) {
            write!(details, "\n## {name}\n\n{caption}\n\n")?;
            if let Some(plot) = plots.remove(name).flatten() {
                let file = format!("{}.svg", name.to_lowercase().replace(' ', "-"));
                write!(details, "![{name}]({file})\n\n")?;
                files.push((file, plot));
            }
            if section.figures.is_empty() {
                writeln!(details, "The figures are in [Performance](../performance.md).")?;
            } else {
                summary::table(&mut details, "measure", &section.figures)?;
            }
        }
        writeln!(details, "\n{END}")?;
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

/// Replaces the generated part of the page that has this name.
fn fill(page: &str, part: &str, content: &str) -> anyhow::Result<String> {
    let begin = format!("<!-- generated: {part}, by `cargo xtask bench page` -->");
    let (before, rest) = page.split_once(&begin).with_context(|| format!("the page has no line {begin}"))?;
    let (_, after) = rest.split_once(END).with_context(|| format!("the page has no line {END} after {begin}"))?;
    Ok(format!("{before}{begin}\n{content}\n{END}{after}"))
}

/// Plots the rates of a benchmark as bars, if it has several.
fn plot_of(section: &Section) -> Option<String> {
    let is_rate =
        |figure: &&Figure| ["events/s", "messages/s", "rows/s"].iter().any(|unit| figure.name.ends_with(unit));
    let mut rates: Vec<&Figure> = section.figures.iter().filter(is_rate).collect();
    rates.sort_by(|one, two| two.median.total_cmp(&one.median));
    (rates.len() > 1).then(|| plot::bars(&rates))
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
}
