//! What may run beside what in one process: letters of different keys do, so that one that takes minutes, as a mail does to a
//! server that stalls, holds up no other. Those of one key go one by one.

use super::redriver::KvRedriver;

/// A key of which a letter is at work here, until this is dropped. So what this process has claimed and does not run is what an
/// outage left.
pub(super) struct AtWork<'a> {
    redriver: &'a KvRedriver,
    key: String,
}

impl KvRedriver {
    /// Whether a letter of this subscriber and key is at work here.
    pub(super) fn is_at_work(&self, key: &str) -> bool {
        self.memory().at_work.contains(key)
    }

    /// Begins with a letter of this subscriber and key; none while another one is at work here.
    pub(super) fn enter(&self, key: String) -> Option<AtWork<'_>> {
        let is_free = self.memory().at_work.insert(key.clone());
        is_free.then(|| AtWork { redriver: self, key })
    }
}

impl Drop for AtWork<'_> {
    fn drop(&mut self) {
        self.redriver.memory().at_work.remove(&self.key);
    }
}
