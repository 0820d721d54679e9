use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The customer wants no further period.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "cancellation_requested", key = subscription_id, offered)]
pub struct CancellationRequested {
    /// The subscription.
    pub subscription_id: uuid::Uuid,
}
