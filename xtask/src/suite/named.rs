//! The tests that hold a guarantee or an invariant, as `tests/guarantees.toml` and the manual name them. `tidy` checks that each
//! exists, but only a run shows that its file is still part of a program.

use std::fmt;
use std::path::Path;

use anyhow::Context;

use super::guarantees;
use super::tiers::{SystemPrograms, Tier};
use crate::markdown::Page;
use crate::tree::Tree;

/// A reference of the form `path/file.rs::name`.
#[derive(Debug)]
pub(super) struct NamedTest {
    page: String,
    line: usize,
    file: String,
    name: String,
    /// The module that the file is. The root of a program has none.
    module: Option<String>,
}

/// The named tests that a run of this tier must include. A test that no system program has is expected of the quick tier.
pub(super) fn tests(tree: &Tree, system: &SystemPrograms, tier: Tier) -> anyhow::Result<Vec<NamedTest>> {
    let entries = guarantees::read(tree).with_context(|| format!("cannot read {}", guarantees::FILE))?;
    let listed = entries.into_iter().map(|entry| (guarantees::FILE, entry.tests));
    let in_pages = tree.ending(".md").map(|(page, text)| (page, Page::parse(text).test_references));
    let mut tests = Vec::new();
    for (page, references) in listed.chain(in_pages) {
        for (line, (file, name)) in references {
            if system.tier_of(&file) == tier {
                tests.push(NamedTest { page: page.to_owned(), line, module: module_of(&file), file, name });
            }
        }
    }
    Ok(tests)
}

fn module_of(file: &str) -> Option<String> {
    let path = Path::new(file);
    let stem = path.file_stem()?.to_str()?;
    let is_root =
        ["main", "lib", "mod"].contains(&stem) || path.parent()?.ends_with("tests") && !file.contains("/src/");
    (!is_root).then(|| stem.to_owned())
}

/// The test whose result this line of the runner's output gives. A child process may have written into the same line.
pub(super) fn test_in(line: &str) -> Option<&str> {
    let (before, _result) = line.split_once(" ... ")?;
    let (_, test) = before.rsplit_once("test ")?;
    test.split(' ').next()
}

impl NamedTest {
    /// Whether `ran`, a test with its modules, is this one. A macro may put several tests below the name.
    pub(super) fn is(&self, ran: &str) -> bool {
        let has = |name: &str| ran.split("::").any(|part| part == name);
        has(&self.name) && self.module.as_deref().is_none_or(has)
    }
}

impl fmt::Display for NamedTest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{} names `{}::{}`", self.page, self.line, self.file, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(reference: &str, tier: Tier) -> Vec<NamedTest> {
        let system = SystemPrograms::of([("system_a", "a/tests/system/main.rs")]);
        let listed = format!("[[guarantee]]\ntext = \"It holds.\"\ntests = [\"{reference}\"]");
        tests(&Tree::of([(guarantees::FILE, listed.as_str())]), &system, tier).unwrap()
    }

    #[test]
    fn a_test_that_a_page_names_is_expected_too() {
        let tree = Tree::of([(guarantees::FILE, "guarantee = []"), ("a.md", "`a/tests/all.rs::holds`")]);
        let expected = tests(&tree, &SystemPrograms::default(), Tier::Quick).unwrap();
        let expected: Vec<String> = expected.iter().map(ToString::to_string).collect();
        assert_eq!(expected, ["a.md:1 names `a/tests/all.rs::holds`"]);
    }

    #[test]
    fn a_missing_or_malformed_list_is_an_error() {
        for tree in [Tree::default(), Tree::of([(guarantees::FILE, "[[guarantee")])] {
            let error = tests(&tree, &SystemPrograms::default(), Tier::Quick).unwrap_err();
            assert_eq!(error.to_string(), "cannot read tests/guarantees.toml");
        }
    }

    #[test]
    fn each_named_test_is_expected_of_one_tier() {
        let counts = |reference| [Tier::Quick, Tier::System].map(|tier| named(reference, tier).len());
        assert_eq!(counts("a/tests/system/kills.rs::holds"), [0, 1]);
        assert_eq!(counts("a/tests/runtime/kills.rs::holds"), [1, 0]);
        assert_eq!(counts("a/tests/scaffold.rs::holds"), [1, 0], "a pre-release check holds no guarantee");
    }

    #[test]
    fn a_test_of_the_same_name_in_another_module_does_not_count() {
        let is = |reference, ran| named(reference, Tier::Quick)[0].is(ran);
        assert!(is("a/tests/runtime/relay/kills.rs::holds", "relay::kills::holds"));
        assert!(is("a/tests/runtime/kills.rs::holds", "kills::holds::postgres"));
        assert!(is("a/tests/model/main.rs::holds", "holds"));
        assert!(is("a/tests/simulation.rs::holds", "holds"));
        assert!(!is("a/tests/runtime/kills.rs::holds", "pauses::holds"));
        assert!(!is("a/tests/runtime/kills.rs::holds", "kills::holds_not"));
    }

    #[test]
    fn only_a_result_shows_that_a_test_ran() {
        assert_eq!(test_in("test a::b ... ok"), Some("a::b"));
        assert_eq!(test_in("test a::b - should panic ... ok"), Some("a::b"));
        assert_eq!(test_in("a child's outputtest a::b ... ok"), Some("a::b"));
        assert_eq!(test_in("test a::b has been running for over 60 seconds"), None);
    }
}
