//! Records which subscribers and operations of this process run in transactions of their own, and why.

use std::collections::HashMap;
use std::sync::{PoisonError, RwLock};

/// The handlers that have turned out not to be plain. A record lasts as long as the process.
#[derive(Debug, Default)]
pub(crate) struct RunsAlone {
    reasons: RwLock<HashMap<String, String>>,
}

impl RunsAlone {
    /// Records why `handler` shares no transaction from now on. Only its first reason is kept and logged.
    pub(crate) fn record(&self, handler: &str, reason: &str) {
        let mut reasons = self.reasons.write().unwrap_or_else(PoisonError::into_inner);
        if !reasons.contains_key(handler) {
            tracing::info!(handler, reason, "a handler runs in transactions of its own from now on");
            reasons.insert(handler.to_owned(), reason.to_owned());
        }
    }

    pub(crate) fn contains(&self, handler: &str) -> bool {
        self.reasons.read().unwrap_or_else(PoisonError::into_inner).contains_key(handler)
    }

    pub(crate) fn reason(&self, handler: &str) -> Option<String> {
        self.reasons.read().unwrap_or_else(PoisonError::into_inner).get(handler).cloned()
    }
}
