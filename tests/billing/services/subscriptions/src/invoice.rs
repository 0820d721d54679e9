//! Dunning: an invoice is charged up to three times, with a reminder in between, until a card or a transfer pays it.

use std::time::Duration;

use billing::*;
use mesh::prelude::*;
use uuid::Uuid;

const CHARGES_MAX: u32 = 3;
const RETRY_AFTER: Duration = Duration::from_hours(3 * 24);

#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Invoice {
    subscription_id: Uuid,
    email: String,
    cents: u32,
    declines: u32,
    paid: bool,
}

#[saga("invoice", ends_when = self.paid || self.declines == CHARGES_MAX)]
impl Invoice {
    #[step(publishes![ChargeRequested])]
    fn issued(&mut self, effects: &mut Effects, event: &InvoiceIssued) {
        let InvoiceIssued { invoice_id, subscription_id, email, cents } = event.clone();
        *self = Self { subscription_id, email, cents, ..*self };
        effects.publish_if(!self.paid, ChargeRequested { invoice_id, subscription_id, cents });
    }

    #[step(on = [CardDeclined], publishes![PaymentOverdue, ChargeRequested, InvoiceWrittenOff].recurring())]
    fn declined(&mut self, effects: &mut Effects, invoice_id: Uuid) {
        if self.has_ended() {
            return;
        }
        self.declines += 1;
        let Self { subscription_id, cents, .. } = *self;
        if self.declines == CHARGES_MAX {
            effects.publish(InvoiceWrittenOff { invoice_id, subscription_id });
        } else {
            effects.publish(PaymentOverdue { invoice_id, email: self.email.clone() });
            effects.schedule(ChargeRequested { invoice_id, subscription_id, cents }, RETRY_AFTER);
        }
    }

    /// Payment ends the saga, which cancels the next charge. One that was already on its way may pay a second time.
    #[step(on = [CardCharged, TransferReceived], publishes![InvoicePaid, RefundOwed])]
    fn paid(&mut self, effects: &mut Effects, invoice_id: Uuid) {
        if self.paid {
            effects.publish(RefundOwed { invoice_id });
        } else {
            self.paid = true;
            effects.publish(InvoicePaid { invoice_id });
        }
    }
}
