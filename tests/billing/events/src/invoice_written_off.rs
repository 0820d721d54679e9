use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Every charge was declined.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "invoice_written_off", key = invoice_id, failure)]
pub struct InvoiceWrittenOff {
    /// The invoice.
    pub invoice_id: uuid::Uuid,
    /// The subscription.
    pub subscription_id: uuid::Uuid,
}
