//! Checks the docs: links resolve, quoted code is current, and each guarantee has a test that exists.

mod promised;

use std::collections::BTreeMap;

use pulldown_cmark::HeadingLevel::{H2, H3};

use super::Finding;
use crate::markdown::{Located, Page};
use crate::tree::{Tree, beside};

/// The document whose numbered invariants each name a test.
const ARCHITECTURE: &str = "ARCHITECTURE.md";
const INVARIANTS: &str = "Invariants";
/// A table with such a column lists guarantees.
const HELD_BY: &str = "held by";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let pages: BTreeMap<&str, Page> = tree.ending(".md").map(|(path, text)| (path, Page::parse(text))).collect();
    let mut findings = Vec::new();
    for (path, page) in &pages {
        findings.extend(links(tree, &pages, path));
        findings.extend(missing_tests(tree, path, &page.test_references));
        findings.extend(guarantees(path, page));
        findings.extend(quotes(tree, path, page));
    }
    findings.extend(invariants(pages.get(ARCHITECTURE).unwrap_or(&Page::default())));
    findings.extend(promised::check(tree));
    findings
}

fn links(tree: &Tree, pages: &BTreeMap<&str, Page>, path: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (line, target) in &pages[path].links {
        // Other sites, mail addresses, and the Rust paths of a file that rustdoc includes.
        if target.contains("://") || target.contains('@') || target.contains("::") {
            continue;
        }
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        let file = if file.is_empty() { path.to_owned() } else { beside(path, file) };
        let folder = format!("{file}/");
        let resolves = if anchor.is_empty() {
            tree.files.keys().any(|path| *path == file || path.starts_with(&folder))
        } else {
            pages.get(file.as_str()).is_some_and(|page| page.anchors().iter().any(|known| known == anchor))
        };
        if !resolves {
            findings.push(Finding::new(path, *line, format!("the link to `{target}` leads nowhere")));
        }
    }
    findings
}

fn missing_tests(tree: &Tree, path: &str, references: &[Located<(String, String)>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (line, (file, test)) in references {
        if !tree.files.get(file).is_some_and(|text| text.contains(&format!("fn {test}("))) {
            findings.push(Finding::new(path, *line, format!("there is no test `{test}` in `{file}`")));
        }
    }
    findings
}

/// Checks that the code below `<!-- from: path -->` appears verbatim in that file.
fn quotes(tree: &Tree, path: &str, page: &Page) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (line, (source, code)) in &page.quotes {
        if !tree.files.get(source).zip(code.as_ref()).is_some_and(|(text, code)| text.contains(code)) {
            findings.push(Finding::new(path, *line, format!("the quoted code is not in `{source}`")));
        }
    }
    findings
}

/// Every row of a table of guarantees names a test.
fn guarantees(path: &str, page: &Page) -> Vec<Finding> {
    let rows = page.rows.iter().filter(|(_, header)| header.to_lowercase().contains(HELD_BY));
    let untested = rows.filter(|(line, _)| !page.names_a_test(*line..line + 1));
    untested
        .map(|(line, _)| Finding::new(path, *line, "this guarantee names no test: name one, or remove the row"))
        .collect()
}

/// Every numbered invariant names a test.
fn invariants(page: &Page) -> Vec<Finding> {
    let mut headings = page.headings.iter().filter(|(_, (level, _))| *level <= H3).peekable();
    if !headings.any(|(_, (level, title))| *level == H2 && title == INVARIANTS) {
        return vec![Finding::new(ARCHITECTURE, 0, format!("has no section `{INVARIANTS}`"))];
    }
    let mut findings = Vec::new();
    while let Some((start, _)) = headings.next_if(|(_, (level, _))| *level == H3) {
        let end = headings.peek().map_or(usize::MAX, |(line, _)| *line);
        if !page.names_a_test(*start..end) {
            findings.push(Finding::new(ARCHITECTURE, *start, "this invariant names no test"));
        }
    }
    findings
}

#[cfg(test)]
mod tests;
