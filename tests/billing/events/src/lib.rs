//! The events of subscription billing, and its flows.

mod cancellation_requested;
mod card_charged;
mod card_declined;
mod card_verified;
mod charge_requested;
mod invoice_issued;
mod invoice_paid;
mod invoice_written_off;
mod payment_overdue;
mod refund_owed;
mod renewal_due;
mod subscription_activated;
mod subscription_ended;
mod subscription_requested;
mod transfer_received;

pub use cancellation_requested::CancellationRequested;
pub use card_charged::CardCharged;
pub use card_declined::CardDeclined;
pub use card_verified::CardVerified;
pub use charge_requested::ChargeRequested;
pub use invoice_issued::InvoiceIssued;
pub use invoice_paid::InvoicePaid;
pub use invoice_written_off::InvoiceWrittenOff;
pub use payment_overdue::PaymentOverdue;
pub use refund_owed::RefundOwed;
pub use renewal_due::RenewalDue;
pub use subscription_activated::SubscriptionActivated;
pub use subscription_ended::SubscriptionEnded;
pub use subscription_requested::SubscriptionRequested;
pub use transfer_received::TransferReceived;

use contracts::{Flow, Step};

/// A subscription with all its invoices. It runs until it is cancelled or goes unpaid.
pub fn subscription_flow() -> Flow {
    let joined = Step::after::<SubscriptionRequested>().given::<CardVerified>();
    Flow::new::<SubscriptionRequested>("subscription")
        .step(joined.expect::<SubscriptionActivated>().or::<SubscriptionEnded>())
        .step(Step::after::<CancellationRequested>().expect::<SubscriptionEnded>())
        .ends_with::<SubscriptionEnded>()
}

/// A transfer names only its invoice, so it starts a flow of its own.
pub fn transfer_flow() -> Flow {
    Flow::new::<TransferReceived>("transfer")
        .step(Step::after::<TransferReceived>().expect::<InvoicePaid>().or::<RefundOwed>())
        .ends_with::<InvoicePaid>()
        .ends_with::<RefundOwed>()
}
