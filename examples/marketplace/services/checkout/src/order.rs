use marketplace::*;
use sagamesh::prelude::*;
use uuid::Uuid;

/// All sellers have to accept, and then all have to be paid. Otherwise every acceptance and every payout is undone.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Order {
    offers: Join<Share>,
    payouts: Join<Share>,
}

#[saga("order", key = order_id, ends_when = self.offers.has_failed() || self.payouts.has_completed())]
impl Order {
    #[step(publishes![PartOffered, OrderExpired])]
    fn placed(&mut self, effects: &mut Effects, event: &OrderPlaced) -> Result<(), Failure> {
        effects.schedule(OrderExpired { order_id: event.order_id }, std::time::Duration::from_mins(15));
        let decision = self.offers.start(event.shares.clone())?;
        self.offers_decided(effects, event.order_id, decision);
        Ok(())
    }

    #[step(PartAccepted { share, .. } => self.offers.done(share.clone()), publishes![OrderAccepted, PartWithdrawn])]
    #[step(PartRefused { share, .. } => self.offers.refused(share.clone()), publishes![OrderCancelled, PartWithdrawn])]
    #[step(OrderAborted => self.offers.compensate(), publishes![OrderCancelled, PartWithdrawn])]
    fn offers_decided(&mut self, effects: &mut Effects, order_id: Uuid, decision: Decision<Share>) {
        effects.publish_all(decision.ask.into_iter().map(|share| PartOffered::new(order_id, share)));
        effects.publish_if(decision.completed, OrderAccepted { order_id });
        effects.publish_if(decision.failed, OrderCancelled { order_id });
        effects.publish_all(decision.undo.into_iter().map(|share| PartWithdrawn::new(order_id, share)));
    }

    #[step(OrderAccepted => self.payouts.start(self.offers.parts())?, publishes![PayoutRequested])]
    #[step(PayoutSent { share, .. } => self.payouts.done(share.clone()), publishes![OrderCompleted, ReversalRequested])]
    #[step(PayoutDeclined { share, .. } => self.payouts.refused(share.clone()),
        publishes![OrderAborted, ReversalRequested])]
    #[step(CancellationRequested | OrderExpired => self.payouts.cancel(), publishes![OrderAborted, ReversalRequested])]
    fn payouts_decided(&mut self, effects: &mut Effects, order_id: Uuid, decision: Decision<Share>) {
        effects.publish_all(decision.ask.into_iter().map(|share| PayoutRequested::new(order_id, share)));
        effects.publish_if(decision.completed, OrderCompleted { order_id });
        effects.publish_if(decision.failed, OrderAborted { order_id });
        effects.publish_all(decision.undo.into_iter().map(|share| ReversalRequested::new(order_id, share)));
    }
}
