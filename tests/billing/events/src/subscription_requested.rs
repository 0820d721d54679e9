use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A customer chose a plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "subscription_requested", key = subscription_id, entry, rests)]
pub struct SubscriptionRequested {
    /// The subscription.
    pub subscription_id: uuid::Uuid,
    /// Where reminders go.
    #[event(personal)]
    #[schemars(pattern("@"))]
    pub email: String,
    /// The price of one period.
    #[schemars(range(max = u32::MAX))]
    pub cents: u32,
    /// The length of a period.
    #[schemars(range(max = u32::MAX))]
    pub period_seconds: std::num::NonZeroU32,
}
