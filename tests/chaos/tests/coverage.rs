//! Checks the suite's coverage: every fault is injected, and every check is documented.
//!
//! The lists are private to the suite, so they are read from its source.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const FAULTS: &str = include_str!("../src/schedule/fault.rs");
const PAGE: &str = include_str!("../src/suite.md");

/// The text after `start`, up to the next `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).unwrap().1.split_once(end).unwrap().0
}

fn without_tests(source: &str) -> &str {
    source.split("#[cfg(test)]").next().unwrap()
}

/// The identifier that `text` begins with.
fn identifier(text: &str) -> &str {
    text.split(|character: char| !character.is_ascii_alphanumeric()).next().unwrap()
}

/// The source of a file, or of all files below a folder. Tests run in their package's folder.
fn sources(path: &Path) -> String {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|entry| sources(&entry.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return String::new();
    }
    without_tests(&fs::read_to_string(path).unwrap()).to_owned()
}

/// The names of the checks that these sources create.
fn checks(source: &str) -> impl Iterator<Item = &str> {
    ["Check::new(\"", "Check::of(\""].into_iter().flat_map(|call| source.split(call).skip(1)).map(identifier)
}

#[test]
fn every_fault_is_in_a_fixed_schedule() {
    let variants = between(FAULTS, "enum Fault {", "\n}").lines().filter_map(|line| line.strip_prefix("    "));
    let faults: BTreeSet<&str> = variants.map(identifier).filter(|name| !name.is_empty()).collect();
    assert!(faults.len() > 40, "{faults:?}");
    let schedules =
        ["src/sweep.rs", "src/sweep", "src/sets.rs", "src/sets"].map(|path| sources(Path::new(path))).concat();
    let injected: BTreeSet<&str> = schedules.split("Fault::").skip(1).map(identifier).collect();
    assert_eq!(faults.difference(&injected).collect::<Vec<_>>(), [] as [&&str; 0], "no set injects these");
}

#[test]
fn the_documentation_lists_exactly_the_existing_checks() {
    let rows = between(PAGE, "\n# Checks\n", "\n# ").lines().filter_map(|row| row.strip_prefix('|'));
    let documented: BTreeSet<&str> =
        rows.flat_map(|row| row.split('|').next().unwrap().split('`').skip(1).step_by(2)).collect();
    let sources = sources(Path::new("src")) + &sources(Path::new("../src/checker"));
    assert_eq!(documented, checks(&sources).collect());
}
