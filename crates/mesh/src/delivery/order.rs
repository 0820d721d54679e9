//! Detects events of a key that are settled out of order, as far as one process can tell.
//!
//! A service subscribes to only some of a key's events, so a gap in the sequence numbers proves nothing. A number that arrives
//! after a higher one does prove a reordering. Other replicas are not consulted, so there are no false positives, but some
//! reorderings may be missed.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, PoisonError};

use envelope::Metadata;

/// The minimum number of remembered keys; the maximum is twice that.
const KEYS_MIN: usize = 8_192;

/// The highest settled sequence number of each recently seen key. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyOrder(Arc<Mutex<Numbers>>);

/// Two generations of numbers, by the 64-bit hash of source and key, which is enough for thousands of keys. A key that is not
/// seen again is dropped with the old generation.
#[derive(Debug, Default)]
struct Numbers {
    hasher: RandomState,
    young: HashMap<u64, u64>,
    old: HashMap<u64, u64>,
}

impl KeyOrder {
    /// Records a settled event. Returns true if a later event of its key was settled before it.
    pub(crate) fn settled(&self, event: &Metadata) -> bool {
        // Publishers in other languages may leave the number out.
        event.sequence > 0 && self.0.lock().unwrap_or_else(PoisonError::into_inner).take(event)
    }
}

impl Numbers {
    fn take(&mut self, event: &Metadata) -> bool {
        let key = self.hasher.hash_one((&event.source, &event.key));
        let last = self.young.get(&key).or_else(|| self.old.get(&key)).copied().unwrap_or_default();
        if self.young.len() >= KEYS_MIN && !self.young.contains_key(&key) {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, last.max(event.sequence));
        event.sequence < last
    }
}

#[cfg(test)]
mod tests {
    use envelope::{EventType, Timestamp};
    use uuid::Uuid;

    use super::*;

    fn event(source: &str, key: &str, sequence: u64) -> Metadata {
        Metadata {
            id: Uuid::from_u128(1),
            source: source.to_owned(),
            event_type: EventType::new("orders", "order_created", 1).unwrap(),
            time: Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH),
            key: key.to_owned(),
            revision: 1,
            correlation_id: Uuid::from_u128(2),
            causation_id: None,
            sequence,
            emitter: String::new(),
            hops: 0,
            trace: None,
            occurrence_id: None,
            extensions: Vec::new(),
        }
    }

    #[test]
    fn an_event_after_a_later_one_of_its_key_and_source_is_late() {
        let order = KeyOrder::default();
        let settled = |source, key, sequence| order.settled(&event(source, key, sequence));
        assert!(!settled("orders", "a", 2), "a gap alone is not a reordering");
        assert!(!settled("orders", "a", 5));
        assert!(!settled("payments", "a", 1), "each source has its own numbers");
        assert!(!settled("orders", "b", 1));
        assert!(settled("orders", "a", 4));
        assert!(!settled("orders", "a", 5), "another subscriber of the same event");
        assert!(!settled("orders", "a", 0), "a missing number is ignored");
        assert!(settled("orders", "a", 3));
    }

    #[test]
    fn memory_is_bounded_and_active_keys_are_retained() {
        let order = KeyOrder::default();
        order.settled(&event("orders", "in use", 9));
        for n in 0..5 * KEYS_MIN {
            order.settled(&event("orders", &n.to_string(), 2));
            if n % 1_000 == 0 {
                assert!(order.settled(&event("orders", "in use", 8)), "after {n}");
            }
        }
        assert!(!order.settled(&event("orders", "0", 1)), "an evicted key is not reported");
        let numbers = order.0.lock().unwrap();
        assert!(numbers.young.len() + numbers.old.len() <= 2 * KEYS_MIN);
    }
}
