use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The invoice was paid twice.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "refund_owed", key = invoice_id, after_end)]
pub struct RefundOwed {
    /// The invoice.
    pub invoice_id: uuid::Uuid,
}
