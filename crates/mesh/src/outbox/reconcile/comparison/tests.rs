//! Tests the comparison of sent events with the stream.

use super::*;

#[test]
fn only_large_sets_are_sampled() {
    assert_eq!([0, 1, 10_000, 10_001, 20_000, 1_000_000].map(one_of), [1, 1, 1, 2, 2, 100]);
}

#[test]
fn throttling_is_proportional_to_the_events_checked() {
    assert_eq!([0, 250, 1_000, 60_000].map(|events| throttle_time(events).as_millis()), [0, 250, 1_000, 60_000]);
}
