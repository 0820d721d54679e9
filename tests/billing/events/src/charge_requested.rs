use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The card is to be charged now.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "charge_requested", key = invoice_id)]
pub struct ChargeRequested {
    /// The invoice.
    pub invoice_id: uuid::Uuid,
    /// The subscription.
    pub subscription_id: uuid::Uuid,
    /// The price of one period.
    #[schemars(range(max = u32::MAX))]
    pub cents: u32,
}
