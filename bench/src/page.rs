//! Generates the pictures and the tables of `README.md` and `docs/internals/benchmarks.md` from the results file.

mod overload;
mod picture;
mod tables;

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::report::Results;

/// Ends a generated part of a page.
const END: &str = "<!-- end -->";

pub(crate) fn write() -> anyhow::Result<()> {
    for (path, text) in pages()? {
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// The path of each file, and the text that it should have.
fn pages() -> anyhow::Result<[(PathBuf, String); 4]> {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let Results { benchmarks } = Results::read(&checkout.join("docs/internals/results.json"))?;
    let sagas = benchmarks.get("Sagas").context("the results have no sagas")?;
    let latency = benchmarks.get("Latency").context("the results have no latency")?;
    let overload = benchmarks.get("Overload").context("the results have no overload")?;
    let page = |file: &str, parts: &[(&str, String)]| {
        let path = checkout.join(file);
        let mut text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {file}"))?;
        for (part, content) in parts {
            text = fill(&text, part, content).with_context(|| format!("cannot fill {file}"))?;
        }
        anyhow::Ok((path, text))
    };
    let figures = [
        ("sagas", tables::curves(sagas)),
        ("latency", tables::all_figures(latency)),
        ("overload", tables::all_figures(overload)),
    ];
    Ok([
        page("README.md", &[("sagas", tables::headlines(sagas))])?,
        page("docs/internals/benchmarks.md", &figures)?,
        (checkout.join("docs/images/sagas.svg"), picture::draw(sagas)),
        (checkout.join("docs/images/overload.svg"), overload::draw(overload)),
    ])
}

/// Replaces the generated part of the page that has this name.
fn fill(page: &str, part: &str, content: &str) -> anyhow::Result<String> {
    let begin = format!("<!-- generated: {part}, by `cargo xtask bench page` -->");
    let (before, rest) = page.split_once(&begin).with_context(|| format!("the page has no line {begin}"))?;
    let (_, after) = rest.split_once(END).with_context(|| format!("the page has no line {END} after {begin}"))?;
    Ok(format!("{before}{begin}\n{content}\n{END}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_show_the_results() {
        for (path, text) in pages().unwrap() {
            assert_eq!(std::fs::read_to_string(path).unwrap(), text, "run `cargo xtask bench page`");
        }
    }
}
