use contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A charge was declined, and the customer should be reminded before the next.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "subscriptions", name = "payment_overdue", key = invoice_id)]
pub struct PaymentOverdue {
    /// The invoice.
    pub invoice_id: uuid::Uuid,
    /// Where reminders go.
    #[event(personal)]
    #[schemars(pattern("@"))]
    pub email: String,
}
