//! Runs replicas of a service, with the real [`ordering::Share`] and [`ordering::Lanes`], against a model of a JetStream
//! consumer. A seed determines the traffic, the faults and every delay.
//!
//! Each run asserts that a key's events are settled in stream order, that none from before the consumer's start is handled, and
//! that all are settled and acknowledged in the end. A run without faults must also take one delivery for each event.
//!
//! `SIMULATION_SEEDS=17..18` selects other seeds. A single seed prints each step.

#![expect(clippy::expect_used, clippy::panic, reason = "the model fails a test by panicking, as tests do")]

mod broker;
mod plan;
mod replica;
mod source;
mod world;

use std::ops::Range;

use plan::Plan;
use world::World;

fn seeds() -> Range<u64> {
    let Ok(seeds) = std::env::var("SIMULATION_SEEDS") else { return 0..10_000 };
    let bounds = seeds.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    bounds.unwrap_or_else(|| panic!("SIMULATION_SEEDS is `{seeds}`; write FIRST..END, such as 0..1000000"))
}

#[test]
fn order_holds_and_every_event_is_settled_under_any_schedule() {
    let seeds = seeds();
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let is_traced = seeds.end == seeds.start + 1;
    let first_failure = |thread| {
        let mut own = seeds.clone().skip(thread).step_by(threads);
        own.find_map(|seed| Some((seed, World::new(Plan::draw(seed), is_traced).run().err()?)))
    };
    let failure = std::thread::scope(|scope| {
        let runs: Vec<_> = (0..threads).map(|thread| scope.spawn(move || first_failure(thread))).collect();
        runs.into_iter().filter_map(|run| run.join().unwrap()).min()
    });
    if let Some((seed, violation)) = failure {
        panic!("seed {seed}: {violation}");
    }
}

#[test]
fn a_seed_always_takes_the_same_course() {
    let course = |seed| World::new(Plan::draw(seed), false).run();
    assert!((0..50).all(|seed| course(seed) == course(seed)));
}
