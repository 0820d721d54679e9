use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The card has paid the invoice.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "charges", name = "card_charged", key = invoice_id)]
pub struct CardCharged {
    /// The invoice.
    pub invoice_id: uuid::Uuid,
}
