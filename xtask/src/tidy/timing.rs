//! Finds tests that a busy machine could fail, because they bound the time that something takes.
//!
//! The check reads lines, so it misses an elapsed time that is stored before it is compared, and a short wait in a constant.

use super::Finding;
use crate::pre_release;
use crate::suite::tiers::{SystemPrograms, Tier};
use crate::tree::{self, Tree};

/// A wait of at least this many seconds only guards against a hang.
const HANG_SECONDS: u64 = 60;

/// The calls that give up after a time.
const WAITS: [&str; 2] = ["until(", "timeout("];

/// This file's tests hold examples. The chaos suite is no test program, and sets limits of its own.
const EXEMPT: [&str; 2] = ["xtask/src/tidy/timing.rs", "tests/chaos/src/"];

pub(super) fn check(tree: &Tree, system: &SystemPrograms) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.rust().filter(|(path, _)| !EXEMPT.iter().any(|exempt| path.starts_with(exempt))) {
        let is_pre_release = pre_release::TEST_PROGRAMS.iter().any(|name| path.contains(&format!("/tests/{name}")));
        let is_quick = system.tier_of(path) == Tier::Quick && !is_pre_release;
        let mut is_test = tree::is_test(path);
        let mut is_clock_paused = false;
        for (index, line) in text.lines().enumerate() {
            is_test |= line == "mod tests {";
            if line.trim_start().starts_with("#[tokio::test") || line.trim_start() == "#[test]" {
                is_clock_paused = line.contains("start_paused");
            }
            if is_test && !is_clock_paused {
                findings.extend(problem(line, is_quick).map(|problem| Finding::new(path, index + 1, problem)));
            }
        }
    }
    findings
}

fn problem(line: &str, is_quick: bool) -> Option<&'static str> {
    let bound = line.split_once(".elapsed() <").filter(|_| !line.trim_start().starts_with("while "));
    if bound.is_some_and(|(_, limit)| !is_against_a_hang(limit)) {
        Some(
            "a test sets no upper bound on elapsed time: wait for the effect, and measure the time in `cargo xtask promises`",
        )
    } else if !is_quick {
        None
    } else if line.contains("elapse(") {
        Some("a quick test does not let time pass: expire the lease or fire the timeout, or make it a system test")
    } else if WAITS.iter().filter_map(|call| line.split_once(call)).any(|(_, arguments)| is_short(arguments)) {
        Some("a stall could end this wait: give it a minute or more, pause the clock, or make it a system test")
    } else {
        None
    }
}

fn is_against_a_hang(limit: &str) -> bool {
    limit.contains("PATIENCE") || seconds(limit).is_some_and(|seconds| seconds >= HANG_SECONDS)
}

/// `patience::limit` adds an hour in the quick tests.
fn is_short(arguments: &str) -> bool {
    let is_short =
        arguments.contains("from_millis(") || seconds(arguments).is_some_and(|seconds| seconds < HANG_SECONDS);
    is_short && !arguments.contains("limit(")
}

fn seconds(code: &str) -> Option<u64> {
    let (_, rest) = code.split_once("from_secs(")?;
    rest.split_once(')')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many findings the source has in a quick test, in a system test and in the product.
    fn found(source: &str) -> [usize; 3] {
        let system = SystemPrograms::of([("system_a", "a/tests/system/main.rs")]);
        let paths = ["a/tests/quick.rs", "a/tests/system/slow.rs", "a/src/lib.rs"];
        paths.map(|path| check(&Tree::of([(path, source)]), &system).len())
    }

    #[test]
    fn no_test_has_an_upper_bound_on_elapsed_time() {
        assert_eq!(found("assert!(begun.elapsed() < LIMIT);"), [1, 1, 0]);
        assert_eq!(found("mod tests {\n    assert!(begun.elapsed() <= LIMIT);"), [1, 1, 1]);
        assert_eq!(found("assert!(begun.elapsed() < Duration::from_secs(59));"), [1, 1, 0]);
        assert_eq!(found("assert!(begun.elapsed() < Duration::from_secs(60));"), [0, 0, 0]);
        assert_eq!(found("assert!(begun.elapsed() >= DELAY);\nwhile begun.elapsed() < LOAD_LASTS {"), [0, 0, 0]);
    }

    #[test]
    fn a_quick_test_neither_lets_time_pass_nor_gives_up_early() {
        assert_eq!(found("elapse(SECOND).await;"), [1, 0, 0]);
        assert_eq!(found("timeout(Duration::from_millis(500), reply)"), [1, 0, 0]);
        assert_eq!(found("wait::until(\"a row\", Duration::from_secs(59), poll)"), [1, 0, 0]);
        assert_eq!(found("wait::until(\"a row\", Duration::from_secs(60), poll)"), [0, 0, 0]);
    }

    #[test]
    fn a_test_on_a_paused_clock_may_check_any_time() {
        let bound = "assert!(begun.elapsed() < LIMIT);";
        assert_eq!(found(&format!("#[tokio::test(start_paused = true)]\n{bound}\n#[tokio::test]\n{bound}")), [1, 1, 0]);
    }
}
