use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The gateway declined one charge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "charges", name = "card_declined", key = invoice_id)]
pub struct CardDeclined {
    /// The invoice.
    pub invoice_id: uuid::Uuid,
}
