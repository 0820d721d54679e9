//! A subscription begins when it has both a plan and a card, and then renews until it is cancelled or goes unpaid.

use std::num::NonZeroU32;
use std::time::Duration;

use billing::*;
use mesh::prelude::*;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Subscription {
    plan: Option<Plan>,
    has_card: bool,
    periods: u32,
    ended: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) email: String,
    pub(crate) cents: u32,
    pub(crate) period_seconds: NonZeroU32,
}

#[saga("subscription", ends_when = self.ended)]
impl Subscription {
    #[step(publishes![SubscriptionActivated])]
    fn requested(&mut self, effects: &mut Effects, event: &SubscriptionRequested) {
        let SubscriptionRequested { subscription_id, email, cents, period_seconds } = event.clone();
        self.plan = Some(Plan { email, cents, period_seconds });
        effects.publish_if(self.has_card && !self.ended, SubscriptionActivated { subscription_id });
    }

    #[step(on = [CardVerified], publishes![SubscriptionActivated])]
    fn card_verified(&mut self, effects: &mut Effects, subscription_id: Uuid) {
        let is_first = !std::mem::replace(&mut self.has_card, true);
        effects.publish_if(is_first && self.plan.is_some() && !self.ended, SubscriptionActivated { subscription_id });
    }

    #[step(on = [SubscriptionActivated, RenewalDue], publishes![InvoiceIssued, RenewalDue].recurring())]
    fn begin_period(&mut self, effects: &mut Effects, subscription_id: Uuid) {
        let Some(Plan { email, cents, period_seconds }) = self.plan.clone().filter(|_| !self.ended) else { return };
        self.periods += 1;
        effects.publish(InvoiceIssued { invoice_id: effects.derive_id("invoice"), subscription_id, email, cents });
        effects.schedule(RenewalDue { subscription_id }, Duration::from_secs(period_seconds.get().into()));
    }

    /// The end cancels the next renewal.
    #[step(on = [CancellationRequested], publishes![SubscriptionEnded])]
    #[step(on = [InvoiceWrittenOff], key = subscription_id, publishes![SubscriptionEnded])]
    fn end(&mut self, effects: &mut Effects, subscription_id: Uuid) {
        effects.publish_if(!self.ended, SubscriptionEnded { subscription_id });
        self.ended = true;
    }
}
