//! Runs the real [`ordering::recovery::redo`] on the histories of a modelled service. A seed determines its joins and accounts, the
//! retries, the parked backlogs, the relay's delays, the commits that a failover loses, and where the recovery is interrupted.
//!
//! Each run asserts that what had committed is redone with the same events, that nothing else goes before it, and that nothing is
//! held. In the end every delivery must be handled in the order of its key, and every part of a failed join undone once.
//!
//! `SIMULATION_SEEDS=17..18` selects other seeds. A single seed prints each step.

#![expect(clippy::expect_used, clippy::panic, reason = "the model fails a test by panicking, as tests do")]

mod checks;
mod database;
mod failover;
mod history;
mod service;

use std::ops::Range;

use history::History;

fn seeds() -> Range<u64> {
    let Ok(seeds) = std::env::var("SIMULATION_SEEDS") else { return 0..5_000 };
    let bounds = seeds.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    bounds.unwrap_or_else(|| panic!("SIMULATION_SEEDS is `{seeds}`; write FIRST..END, such as 0..1000000"))
}

#[test]
fn lost_commits_are_redone_with_the_same_events_under_any_schedule() {
    let seeds = seeds();
    let is_traced = seeds.end == seeds.start + 1;
    for seed in seeds {
        if let Err(violation) = failover::recover(&History::draw(seed, is_traced)) {
            panic!("seed {seed}: {violation}");
        }
    }
}

#[test]
fn a_seed_always_takes_the_same_course() {
    let course = |seed| failover::recover(&History::draw(seed, false));
    assert!((0..50).all(|seed| course(seed) == course(seed)));
}
