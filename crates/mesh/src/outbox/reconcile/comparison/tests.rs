use super::*;

#[test]
fn a_sample_is_taken_of_many_only() {
    assert_eq!([0, 1, 10_000, 10_001, 20_000, 1_000_000].map(one_of), [1, 1, 1, 2, 2, 100]);
}

#[test]
fn a_calm_comparison_takes_its_time_by_the_facts_it_looked_at() {
    assert_eq!([0, 250, 1_000, 60_000].map(|facts| calm_time(facts).as_millis()), [0, 250, 1_000, 60_000]);
}
