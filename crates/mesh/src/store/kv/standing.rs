//! Measures how long entries have been unchanged, as this process has seen them. No two clocks are compared, and a restart
//! resets the measurement, which only lengthens the wait.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;

/// Entries by key, and when they were first seen at their revision.
#[derive(Debug)]
pub(super) struct RevisionAges<K>(HashMap<K, Seen>);

#[derive(Debug)]
struct Seen {
    revision: u64,
    since: Instant,
}

impl<K> Default for RevisionAges<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Eq + Hash> RevisionAges<K> {
    /// For how long the entry has been seen at this revision.
    pub(super) fn at(&mut self, key: K, revision: u64) -> Duration {
        let now = Instant::now();
        let seen = self.0.entry(key).or_insert(Seen { revision, since: now });
        if seen.revision != revision {
            *seen = Seen { revision, since: now };
        }
        now - seen.since
    }

    /// Stops tracking an entry.
    pub(super) fn forget(&mut self, key: &K) {
        self.0.remove(key);
    }

    /// Stops tracking the entries for which `of_interest` is false.
    pub(super) fn retain(&mut self, of_interest: impl Fn(&K) -> bool) {
        self.0.retain(|key, _| of_interest(key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_new_revision_resets_the_age() {
        let mut ages = RevisionAges::default();
        let second = Duration::from_secs(1);
        assert_eq!(ages.at("a", 1), Duration::ZERO);
        tokio::time::advance(second).await;
        assert_eq!((ages.at("a", 1), ages.at("b", 1)), (second, Duration::ZERO));
        tokio::time::advance(second).await;
        assert_eq!((ages.at("a", 2), ages.at("b", 1)), (Duration::ZERO, second));
        ages.forget(&"b");
        assert_eq!(ages.at("b", 1), Duration::ZERO);
    }
}
