use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Another period begins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "renewal_due", key = subscription_id)]
pub struct RenewalDue {
    /// The subscription.
    pub subscription_id: uuid::Uuid,
}
