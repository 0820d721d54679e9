//! Reports undeclared publishers, and undeclared events that did not pass the checks of [`super::declared`], such as those of SQL.

use std::collections::HashSet;
use std::sync::{Mutex, OnceLock, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct Undeclared {
    /// The declared events, as `<domain>.<event>`. It stays unset where something else checks them, or the code declares none.
    pub(crate) declared_events: OnceLock<HashSet<String>>,
    reported: Mutex<HashSet<String>>,
}

impl Undeclared {
    /// Whether this name has not been reported yet. Each is reported once.
    pub(crate) fn is_new(&self, name: &str) -> bool {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned())
    }

    /// Warns if the event of a subject, `evt.<domain>.<event>.v<major>.<bucket>`, is not declared.
    pub(crate) fn check_event(&self, subject: &str) {
        let Some(declared) = self.declared_events.get() else { return };
        let Some(event) = subject.strip_prefix("evt.").and_then(|rest| rest.rsplitn(3, '.').last()) else { return };
        if !declared.contains(event) && self.is_new(event) {
            tracing::warn!(
                event,
                "this build does not declare an event that the service publishes: correct its type, or list it in a \
                 `publishes![…]` and run `meshctl sync`"
            );
        }
    }
}
