//! The shop's flow declarations.

use std::time::Duration;

pub use sagamesh_contracts::flow::{Flow, Step};

use crate::{
    InventoryFailed, InventoryReleased, InventoryReserved, OrderCancelled, OrderConfirmed, OrderCreated,
    PaymentDeclined, PaymentProcessed, RefundIssued,
};

/// An order that has not ended after this long is stuck: no chain of on-time steps takes longer.
const ORDER_WITHIN: Duration = Duration::from_secs(120);

/// Every kind of flow.
pub fn all() -> Vec<Flow> {
    vec![order()]
}

/// The flow of one order.
pub fn order() -> Flow {
    Flow::new::<OrderCreated>("order")
        .ends_with::<OrderConfirmed>()
        .ends_with::<OrderCancelled>()
        .step(Step::after::<OrderCreated>().expect::<OrderConfirmed>().or::<OrderCancelled>().within(ORDER_WITHIN))
        // An order that is cancelled before it is charged is never charged, so no payment event is expected.
        .step(Step::after::<OrderCreated>().expect::<PaymentProcessed>().or::<PaymentDeclined>().or::<OrderCancelled>())
        .step(
            Step::after::<PaymentProcessed>()
                .expect::<InventoryReserved>()
                .or::<InventoryFailed>()
                .or::<OrderCancelled>(),
        )
        .step(Step::after::<InventoryReserved>().expect::<OrderConfirmed>().or::<OrderCancelled>())
        .step(Step::after::<PaymentDeclined>().expect::<OrderCancelled>())
        .step(Step::after::<RefundIssued>().expect::<OrderCancelled>())
        .step(Step::after::<PaymentProcessed>().given::<InventoryFailed>().expect::<RefundIssued>())
        .step(Step::after::<PaymentProcessed>().given::<OrderCancelled>().expect::<RefundIssued>())
        .step(Step::after::<InventoryReserved>().given::<OrderCancelled>().expect::<InventoryReleased>())
}
