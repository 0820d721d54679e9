use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A bank transfer has paid the invoice.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "charges", name = "transfer_received", key = invoice_id, entry)]
pub struct TransferReceived {
    /// The invoice.
    pub invoice_id: uuid::Uuid,
}
