//! Remembers the latest version of each key that this relay has recently published. No I/O.
//!
//! A row that was handed over in memory may overtake an earlier row of its key, which another process committed or whose
//! handover is late. So it is published only when it is the first of its key, or follows the version remembered here.

use std::collections::HashMap;

use tokio::time::Instant;

/// Keys in each of the two generations.
const KEYS_MAX: usize = 2_048;

#[derive(Debug)]
pub(super) struct RecentKeys {
    young: HashMap<String, i64>,
    old: HashMap<String, i64>,
    young_since: Instant,
    /// Every version published after this instant is remembered.
    complete_since: Instant,
}

impl RecentKeys {
    pub(super) fn new(now: Instant) -> Self {
        Self { young: HashMap::new(), old: HashMap::new(), young_since: now, complete_since: now }
    }

    /// Records that the stream has acknowledged this version of the key.
    pub(super) fn published(&mut self, key: &str, version: i64, now: Instant) {
        if self.young.len() >= KEYS_MAX {
            self.old = std::mem::take(&mut self.young);
            self.complete_since = std::mem::replace(&mut self.young_since, now);
        }
        self.young.insert(key.to_owned(), version);
    }

    /// Whether a row is the next of its key. A row that was visible before `complete_since` may already be published, so it
    /// never is.
    pub(super) fn is_next(&self, key: &str, version: i64, visible_after: Instant) -> bool {
        let last = self.young.get(key).or_else(|| self.old.get(key)).copied().unwrap_or(0);
        visible_after > self.complete_since && version == last + 1
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_row_is_next_as_the_first_of_its_key_or_right_after_the_last_published() {
        let begun = Instant::now();
        let mut recent = RecentKeys::new(begun);
        let now = begun + Duration::from_secs(1);
        assert_eq!([1, 2].map(|version| recent.is_next("a", version, now)), [true, false]);
        recent.published("a", 2, now);
        assert_eq!([1, 2, 3, 4].map(|version| recent.is_next("a", version, now)), [false, false, true, false]);
    }

    #[test]
    fn a_row_that_may_be_published_and_forgotten_is_not_next() {
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        let mut recent = RecentKeys::new(begun);
        recent.published("a", 1, at(2));
        (0..2 * KEYS_MAX).for_each(|key| recent.published(&key.to_string(), 1, at(3)));
        assert!(!recent.is_next("a", 1, at(1)));
        assert!(recent.is_next("b", 1, at(4)));
    }
}
