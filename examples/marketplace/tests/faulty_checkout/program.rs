//! The checkout with one bug, which `BUG` selects.

#[path = "../../services/checkout/src/requests.rs"]
mod requests;

use marketplace::*;
use sagamesh::prelude::*;
use uuid::Uuid;

fn has(bug: &str) -> bool {
    std::env::var("BUG").is_ok_and(|it| it == bug)
}

#[tokio::main]
async fn main() -> std::process::ExitCode {
    Service::new("checkout", "faulty", sqlx::migrate::Migrator::DEFAULT)
        .saga::<Order>()
        .post("/orders", requests::PlaceOrder)
        .post("/orders/{order_id}/cancel", requests::CancelOrder)
        .main()
        .await
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Order {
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
    fn offers_decided(&mut self, effects: &mut Effects, order_id: Uuid, mut decision: Decision<Share>) {
        if has("withdraws-the-first-twice") && decision.undo.len() == 2 {
            decision.undo[1] = decision.undo[0].clone();
        }
        effects.publish_all(decision.ask.into_iter().map(|share| PartOffered::new(order_id, share)));
        effects.publish_if(decision.completed && !has("never-accepts"), OrderAccepted { order_id });
        effects.publish_if(decision.failed, OrderCancelled { order_id });
        effects.publish_all(decision.undo.into_iter().map(|share| PartWithdrawn::new(order_id, share)));
    }

    #[step(OrderAccepted => self.payouts.start(self.offers.parts())?, publishes![PayoutRequested])]
    #[step(PayoutSent { share, .. } => self.payouts.done(share.clone()), publishes![OrderCompleted, ReversalRequested])]
    #[step(PayoutDeclined { share, .. } => self.payouts.refused(share.clone()),
        publishes![OrderAborted, ReversalRequested])]
    #[step(CancellationRequested | OrderExpired => self.payouts.cancel(), publishes![OrderAborted, ReversalRequested])]
    fn payouts_decided(&mut self, effects: &mut Effects, order_id: Uuid, mut decision: Decision<Share>) {
        if has("pays-twice") {
            decision.ask.extend(decision.ask.clone());
        }
        effects.publish_all(decision.ask.into_iter().map(|share| PayoutRequested::new(order_id, share)));
        effects.publish_if(decision.completed, OrderCompleted { order_id });
        effects.publish_if(decision.failed, OrderAborted { order_id });
        effects.publish_all(decision.undo.into_iter().map(|share| ReversalRequested::new(order_id, share)));
    }
}
