//! Checks the suite's coverage: every fault is injected, and every invariant has a documented check.
//!
//! The lists are private to the suite, so they are read from its source.

#![expect(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const INVARIANTS: &str = include_str!("../src/invariants.rs");
const FAULTS: &str = include_str!("../src/schedule/fault.rs");
const PAGE: &str = include_str!("../../../docs/reliability.md");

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

/// The source of a module and of its submodules.
fn module(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(name);
    let files = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).chain([folder.with_extension("rs")]);
    files.map(|file| without_tests(&fs::read_to_string(file).unwrap()).to_owned()).collect()
}

/// Each check by name, with the invariants that it verifies.
fn checks() -> Vec<(&'static str, Vec<&'static str>)> {
    let of_checker = between(INVARIANTS, "const OF_CHECK", "\n];").split("(\"").skip(1);
    let own = without_tests(INVARIANTS).split("Own { name: \"").skip(1);
    let invariants = |check| between(check, "&[", "]").split('"').skip(1).step_by(2).collect();
    of_checker.chain(own).map(|check| (identifier(check), invariants(check))).collect()
}

#[test]
fn every_fault_is_in_a_fixed_schedule() {
    let variants = between(FAULTS, "enum Fault {", "\n}").lines().filter_map(|line| line.strip_prefix("    "));
    let faults: BTreeSet<&str> = variants.map(identifier).filter(|name| !name.is_empty()).collect();
    assert!(faults.len() > 40, "{faults:?}");
    let schedules = module("sweep") + &module("sets");
    let injected: BTreeSet<&str> = schedules.split("Fault::").skip(1).map(identifier).collect();
    assert_eq!(faults.difference(&injected).collect::<Vec<_>>(), [] as [&&str; 0], "no set injects these");
}

#[test]
fn every_invariant_has_a_check_or_a_reason() {
    let mut covered: BTreeSet<&str> = checks().into_iter().flat_map(|(_, invariants)| invariants).collect();
    covered.extend(between(INVARIANTS, "const UNCHECKED", "\n];").split("(\"").skip(1).map(identifier));
    let all: Vec<String> = (1..=17).map(|number| format!("I{number}")).collect();
    assert_eq!(covered, all.iter().map(String::as_str).collect());
}

#[test]
fn the_reliability_page_lists_exactly_the_existing_checks() {
    let rows = between(PAGE, "\n## Checks\n", "\n## ").lines().filter_map(|row| row.strip_prefix('|'));
    let documented: BTreeSet<&str> =
        rows.flat_map(|row| row.split('|').next().unwrap().split('`').skip(1).step_by(2)).collect();
    assert_eq!(documented, checks().into_iter().map(|(name, _)| name).collect());
}
