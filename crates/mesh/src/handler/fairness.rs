//! The fairness of a subscriber among the values of a context, such as tenants.

use envelope::{ContextKey, FlowContext, Metadata};
use sha2::{Digest, Sha256};

use super::rate::Rate;

/// Keeps the backlog of one context value, such as a tenant, from delaying the events of the others.
///
/// The values take turns, and a backlog that fills the acknowledgement window is parked. Events without the value count as one
/// more value. The service needs a database.
///
/// An event has only one such value. If its subscribers name different context keys, the first subscriber's key decides about turns
/// and parking. The database holds a hash of the value. A subscriber can have a rate limit of its own as well as a
/// [rate for each value](Self::rate_for_each).
///
/// Batch subscribers and saga steps cannot ask for fairness. Their events are still parked when their key is busy, or because of
/// another subscriber's fairness.
///
/// # Examples
/// ```
/// use sagamesh::{ContextKey, Fairness, Rate};
///
/// const TENANT: ContextKey<String> = ContextKey::new("tenant");
///
/// let fairness = Fairness::among(TENANT).rate_for_each(Rate::per_second(10));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fairness {
    name: &'static str,
    pub(crate) rate: Option<Rate>,
}

impl Fairness {
    /// Fair among the values of this context key.
    #[must_use]
    pub const fn among<T>(key: ContextKey<T>) -> Self {
        Self { name: key.name(), rate: None }
    }

    /// Also limits how often the handler starts for each value, across replicas. Deliveries over the limit are parked.
    #[must_use]
    pub const fn rate_for_each(self, rate: Rate) -> Self {
        Self { rate: Some(rate), ..self }
    }

    pub(crate) fn name(self) -> &'static str {
        self.name
    }

    /// A hash of the event's value. It is stored, so it must not change; the value may be personal, and is not stored.
    pub(crate) fn tenant(self, event: &Metadata) -> i64 {
        let context = FlowContext::of(event);
        let value = context.iter().find(|(name, _)| *name == self.name).map_or("", |(_, value)| value);
        let hash = Sha256::digest(format!("{}={value}", self.name));
        i64::from_be_bytes(std::array::from_fn(|index| hash[index]))
    }
}
