//! Re-executes an order's requests, in a replay or after a database rollback. No state is exported, because
//! the handlers read only the order itself.

use events::{OrderCreated, OrderLine};
use sagamesh::http::{NoBody, Operation};
use sagamesh::{Cause, Redo, Replay, StoredEvent, Timer, Tx};

use crate::Settings;
use crate::deadline::OrderDeadline;
use crate::domain::{Draft, DraftLine, Input};
use crate::http::{CancelOrder, PlaceOrder};
use crate::settlement::settle;

pub(crate) struct Requests(pub(crate) Settings);

impl Replay for Requests {
    type State = ();

    async fn redo(&self, tx: &mut Tx, event: &StoredEvent) -> anyhow::Result<Redo> {
        let order_id = event.metadata().correlation_id;
        match (event.emitter(), event.decode::<OrderCreated>(), event.metadata().causation_id) {
            // An order with any other id was not placed by this operation, so production has no row for it either.
            (PlaceOrder::NAME, Some(created), None) if order_id == tx.derive_id("order") => {
                PlaceOrder(self.0.flow_deadline).execute(tx, (), draft(&created)).await?.restore(tx);
            }
            (CancelOrder::NAME, _, None) => CancelOrder.execute(tx, order_id, NoBody {}).await?.restore(tx),
            // In 0.5.0 and earlier, the timer itself cancelled the order.
            (OrderDeadline::NAME, _, Some(event_id)) => {
                tx.continue_flow(Cause { event_id, correlation_id: order_id, hops: 0 });
                settle(tx, order_id, Input::Deadline).await?;
            }
            _ => return Ok(Redo::Unknown),
        }
        Ok(Redo::Done)
    }
}

/// Reconstructs the request body from the event.
fn draft(created: &OrderCreated) -> Draft {
    let line = |line: &OrderLine| DraftLine {
        sku: line.sku.as_str().to_owned(),
        quantity: line.quantity.into(),
        unit_price: line.unit_price.minor,
    };
    let currency = created.total.currency.as_str().to_owned();
    Draft { customer_id: created.customer_id, currency, lines: created.lines.iter().map(line).collect() }
}
