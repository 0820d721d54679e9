//! A random number generator that is the same on every machine and in every release, so that a seed determines a run.

/// SplitMix64: a counter and a mixer. Small, known, and good enough to choose faults with.
#[derive(Debug, Clone)]
pub(crate) struct SeededRng(u64);

impl SeededRng {
    pub(crate) fn new(seed: u64) -> SeededRng {
        SeededRng(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number from `least` to `most`, both included.
    pub(crate) fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.next() % (most - least + 1)
    }

    /// Picks one of the choices at random.
    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        // The index is below the slice's length, so it fits a `usize`.
        choices[usize::try_from(self.next() % choices.len() as u64).unwrap_or_default()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_matches_the_reference_implementation() {
        // The first outputs of SplitMix64 for the seed 1234567, as its reference implementation prints them.
        let mut dice = SeededRng::new(1_234_567);
        let numbers = [dice.next(), dice.next(), dice.next()];
        assert_eq!(numbers, [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423]);
    }

    #[test]
    fn between_includes_both_bounds_and_stays_within_them() {
        let mut dice = SeededRng::new(1);
        let mut seen: Vec<u64> = (0..200).map(|_| dice.between(3, 5)).collect();
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen, [3, 4, 5]);
    }
}
