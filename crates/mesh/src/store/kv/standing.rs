//! For how long things have stood as they are, as far as this process has seen. No two clocks are compared, and a restart
//! begins anew, which only waits longer.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;

/// Entries by key, and when they were first seen at their revision.
#[derive(Debug)]
pub(super) struct Standing<K>(HashMap<K, (u64, Instant)>);

impl<K> Default for Standing<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Eq + Hash> Standing<K> {
    /// For how long the entry has been seen at this revision.
    pub(super) fn at(&mut self, key: K, revision: u64) -> Duration {
        let now = Instant::now();
        let seen = self.0.entry(key).or_insert((revision, now));
        if seen.0 != revision {
            *seen = (revision, now);
        }
        now - seen.1
    }

    /// The entry is of no interest any more.
    pub(super) fn forget(&mut self, key: &K) {
        self.0.remove(key);
    }

    /// Forgets all others.
    pub(super) fn keep_only(&mut self, of_interest: impl Fn(&K) -> bool) {
        self.0.retain(|key, _| of_interest(key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_was_written_again_stands_anew() {
        let mut standing = Standing::default();
        let second = Duration::from_secs(1);
        assert_eq!(standing.at("a", 1), Duration::ZERO);
        tokio::time::advance(second).await;
        assert_eq!((standing.at("a", 1), standing.at("b", 1)), (second, Duration::ZERO));
        tokio::time::advance(second).await;
        assert_eq!((standing.at("a", 2), standing.at("b", 1)), (Duration::ZERO, second));
        standing.forget(&"b");
        assert_eq!(standing.at("b", 1), Duration::ZERO);
    }
}
