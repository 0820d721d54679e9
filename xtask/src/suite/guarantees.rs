//! Reads `tests/guarantees.toml`, which lists the tests that hold each guarantee of the manual.

use anyhow::Context;

use crate::markdown::Located;
use crate::tree::Tree;

pub(crate) const FILE: &str = "tests/guarantees.toml";

/// One `[[guarantee]]` of the file.
#[derive(Debug)]
pub(crate) struct Guarantee {
    pub(crate) line: usize,
    /// The guarantee as the manual words it, without markup.
    pub(crate) text: String,
    /// Each test's file and name.
    pub(crate) tests: Vec<Located<(String, String)>>,
}

/// Fails if the file is missing or malformed, so that no check passes for lack of entries.
pub(crate) fn read(tree: &Tree) -> anyhow::Result<Vec<Guarantee>> {
    let source = tree.files.get(FILE).context("the file is missing")?;
    let table: toml::Table = source.parse()?;
    let entries = table.get("guarantee").and_then(toml::Value::as_array).context("there is no `[[guarantee]]`")?;
    entries.iter().map(|entry| guarantee(source, entry)).collect()
}

fn guarantee(source: &str, entry: &toml::Value) -> anyhow::Result<Guarantee> {
    let text = entry.get("text").and_then(toml::Value::as_str).context("a guarantee has no `text`")?;
    let listed = entry.get("tests").and_then(toml::Value::as_array);
    let mut tests = Vec::new();
    for test in listed.with_context(|| format!("`{text}` has no list of `tests`"))? {
        let reference = test.as_str().unwrap_or_default();
        let (file, name) =
            reference.split_once(".rs::").with_context(|| format!("{test} is not of the form `path/file.rs::name`"))?;
        tests.push((line_of(source, reference), (format!("{file}.rs"), name.to_owned())));
    }
    Ok(Guarantee { line: line_of(source, text), text: text.to_owned(), tests })
}

/// The first line that has this string in quotes, or 0.
fn line_of(source: &str, value: &str) -> usize {
    let quoted = format!("\"{value}\"");
    source.lines().position(|line| line.contains(&quoted)).map_or(0, |index| index + 1)
}
