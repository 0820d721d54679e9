use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The subscription renews no more.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "subscription_ended", key = subscription_id, end)]
pub struct SubscriptionEnded {
    /// The subscription.
    pub subscription_id: uuid::Uuid,
}
