use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The invoice is settled.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "invoice_paid", key = invoice_id)]
pub struct InvoicePaid {
    /// The invoice.
    pub invoice_id: uuid::Uuid,
}
