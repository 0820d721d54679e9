use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A period has to be paid.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "invoice_issued", key = invoice_id)]
pub struct InvoiceIssued {
    /// The invoice.
    pub invoice_id: uuid::Uuid,
    /// The subscription.
    pub subscription_id: uuid::Uuid,
    /// Where reminders go.
    #[event(personal)]
    #[schemars(pattern("@"))]
    pub email: String,
    /// The price of one period.
    #[schemars(range(max = u32::MAX))]
    pub cents: u32,
}
