use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The subscription has a plan and a card, and its first period begins.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "subscription_activated", key = subscription_id)]
pub struct SubscriptionActivated {
    /// The subscription.
    pub subscription_id: uuid::Uuid,
}
