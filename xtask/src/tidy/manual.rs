//! Limits the size of the README and of each page that teaches, so that a reader can finish it.
//!
//! Nobody reads a reference page, the changelog or the upgrade steps from start to end, so those have no limit.

use super::Finding;
use crate::markdown::Page;
use crate::tree::{Tree, beside};

const README: &str = "README.md";
const README_BYTES_MAX: usize = 12_000;
const PAGE_BYTES_MAX: usize = 16_000;

const INDEX: &str = "docs/README.md";
/// The title of the section of the index that lists the reference pages.
const REFERENCE: &str = "Reference\n";
const RELEASE_NOTES: [&str; 2] = ["CHANGELOG.md", "helm/UPGRADING.md"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let reference = reference_pages(tree);
    let is_exempt = |path: &str| RELEASE_NOTES.contains(&path) || reference.iter().any(|page| page == path);
    let mut findings = Vec::new();
    for (path, text) in tree.ending(".md").filter(|(path, _)| !is_exempt(path)) {
        let limit = if path == README { README_BYTES_MAX } else { PAGE_BYTES_MAX };
        if text.len() > limit {
            let problem = format!("has {} bytes, at most {limit} fit: move a topic to a page of its own", text.len());
            findings.push(Finding::new(path, 0, problem));
        }
    }
    findings
}

fn reference_pages(tree: &Tree) -> Vec<String> {
    let index = tree.files.get(INDEX).map(String::as_str).unwrap_or_default();
    let section = index.split("\n## ").find_map(|section| section.strip_prefix(REFERENCE)).unwrap_or_default();
    Page::parse(section).links.iter().map(|(_, target)| beside(INDEX, target)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: &str = "# Index\n\n## Build\n\n[a](guide.md)\n\n## Reference\n\n[b](keys.md), [c](../nats/README.md)\n\n\
                          ## Development\n\n[d](../CONTRIBUTING.md)\n";

    fn fits(path: &str, bytes: usize) -> bool {
        check(&Tree::of([(INDEX, LISTED), (path, "a".repeat(bytes).as_str())])).is_empty()
    }

    #[test]
    fn both_limits_hold_to_the_byte() {
        assert!(fits(README, 12_000));
        assert!(!fits(README, 12_001));
        for page in ["docs/guide.md", "CONTRIBUTING.md", "docs/unlisted.md", "services/README.md"] {
            assert!(fits(page, 16_000), "{page}");
            assert!(!fits(page, 16_001), "{page}");
        }
    }

    #[test]
    fn reference_pages_the_changelog_and_the_upgrade_steps_have_no_limit() {
        for page in ["docs/keys.md", "nats/README.md", "CHANGELOG.md", "helm/UPGRADING.md"] {
            assert!(fits(page, 400_000), "{page}");
        }
    }
}
