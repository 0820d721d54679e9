//! Remembers the undeclared publishers that the log has reported.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct UndeclaredPublishers(Mutex<HashSet<String>>);

impl UndeclaredPublishers {
    /// Whether this name has not been reported yet. Each is reported once.
    pub(crate) fn is_new(&self, name: &str) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned())
    }
}
