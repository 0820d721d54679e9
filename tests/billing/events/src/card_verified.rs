use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The gateway has a card for the subscription.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "charges", name = "card_verified", key = subscription_id)]
pub struct CardVerified {
    /// The subscription.
    pub subscription_id: uuid::Uuid,
}
