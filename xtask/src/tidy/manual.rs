//! Limits the size of the Markdown that is written by hand, so that the manual stays short enough to be read.
//!
//! Generated blocks, files that rustdoc includes and released data do not count.

use std::collections::BTreeSet;

use super::Finding;
use crate::tree::{Tree, beside};

const BYTES_MAX: usize = 350_000;
const README: &str = "README.md";
/// The README must be smaller than this.
const README_BYTES: usize = 8_000;

const RELEASED_DATA: &str = "tests/released-data/";
/// The start of the line that begins a generated block, and the line that ends it. A generated page is one such block.
const GENERATED: &str = "<!-- generated: ";
const END: &str = "<!-- end -->";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let bytes = hand_written(tree);
    if bytes > BYTES_MAX {
        let problem = format!(
            "the hand-written Markdown has {bytes} bytes, and the limit is {BYTES_MAX}: move options to the API's \
             documentation or `--help`, and internals to comments"
        );
        findings.push(Finding::new("docs", 0, problem));
    }
    let bytes = tree.files.get(README).map_or(0, String::len);
    if bytes >= README_BYTES {
        findings.push(Finding::new(README, 0, format!("has {bytes} bytes, and must stay under {README_BYTES}")));
    }
    findings
}

fn hand_written(tree: &Tree) -> usize {
    let included = included_by_rustdoc(tree);
    let pages = tree.ending(".md").filter(|(path, _)| !path.starts_with(RELEASED_DATA) && !included.contains(*path));
    pages.map(|(_, text)| text.len() - generated(text)).sum()
}

fn included_by_rustdoc(tree: &Tree) -> BTreeSet<String> {
    let mut included = BTreeSet::new();
    for (path, text) in tree.rust() {
        let attributes = text.lines().map(str::trim_start).filter(|line| line.starts_with('#'));
        let files = attributes.filter_map(|line| line.split_once("doc = include_str!(\"")?.1.split('"').next());
        included.extend(files.map(|file| beside(path, file)));
    }
    included
}

/// The bytes of a page's generated blocks. A block without an end counts as hand-written.
fn generated(page: &str) -> usize {
    let mut bytes = 0;
    let mut open_block: Option<usize> = None;
    for line in page.split_inclusive('\n') {
        if line.starts_with(GENERATED) {
            open_block = Some(0);
        }
        open_block = open_block.map(|so_far| so_far + line.len());
        if line.starts_with(END) {
            bytes += open_block.take().unwrap_or_default();
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(readme: usize, page: usize) -> Vec<String> {
        let tree = Tree::of([(README, "a".repeat(readme).as_str()), ("docs/a.md", "a".repeat(page).as_str())]);
        check(&tree).into_iter().map(|finding| finding.path).collect()
    }

    #[test]
    fn both_limits_hold_to_the_byte() {
        assert_eq!(found(7_999, 342_001), [""; 0]);
        assert_eq!(found(7_999, 342_002), ["docs"]);
        assert_eq!(found(8_000, 0), [README]);
    }

    #[test]
    fn generated_blocks_do_not_count() {
        let bytes = |page| hand_written(&Tree::of([("a.md", page)]));
        assert_eq!(bytes("ab\n<!-- generated: table -->\n| c |\n<!-- end -->\nd\n"), 5);
        assert_eq!(bytes("<!-- generated: page -->\n# All of it\n<!-- end -->\n"), 0);
        for page in ["<!-- generated: table -->\nno end\n", "`<!-- generated: a -->`\nb\n<!-- end -->\n"] {
            assert_eq!(bytes(page), page.len(), "{page}");
        }
    }

    #[test]
    fn files_of_rustdoc_and_released_data_do_not_count() {
        let source = "#![doc = include_str!(\"../README.md\")]\n    #[doc = include_str!(\"item.md\")]\n\
                      const PAGE: &str = include_str!(\"read.md\");";
        let tree = Tree::of([
            ("a/src/lib.rs", source),
            ("a/README.md", "1"),
            ("a/src/item.md", "22"),
            ("a/src/read.md", "4444"),
            ("tests/released-data/a/README.md", "88888888"),
        ]);
        assert_eq!(hand_written(&tree), 4);
    }
}
