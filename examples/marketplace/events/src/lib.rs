//! The events of a marketplace, and their flow.

mod order;
mod part;

use sagamesh_contracts::{Flow, Step};

pub use order::*;
pub use part::*;

/// An order with all its parts. A step after an event of a part opens once for each part.
pub fn order_flow() -> Flow {
    Flow::new::<OrderPlaced>("order")
        .step(Step::after::<OrderPlaced>().expect::<PartOffered>().or::<OrderCancelled>())
        .step(Step::after::<PartOffered>().expect::<PartAccepted>().or::<PartRefused>())
        .step(Step::after::<PartAccepted>().expect::<OrderAccepted>().or::<OrderCancelled>())
        .step(Step::after::<PartRefused>().expect::<OrderCancelled>())
        .step(Step::after::<OrderAccepted>().expect::<PayoutRequested>().or::<OrderAborted>())
        .step(Step::after::<PayoutRequested>().expect::<PayoutSent>().or::<PayoutDeclined>())
        .step(Step::after::<PayoutSent>().expect::<OrderCompleted>().or::<OrderAborted>())
        .step(Step::after::<PayoutDeclined>().expect::<OrderAborted>())
        .step(Step::after::<CancellationRequested>().expect::<OrderAborted>().or::<OrderCompleted>())
        .step(Step::after::<OrderAborted>().expect::<OrderCancelled>())
        .step(Step::after::<PartAccepted>().given::<OrderCancelled>().expect::<PartWithdrawn>())
        .step(Step::after::<PartWithdrawn>().expect::<PartReleased>())
        .step(Step::after::<PayoutSent>().given::<OrderAborted>().expect::<ReversalRequested>())
        .step(Step::after::<ReversalRequested>().expect::<PayoutReversed>())
        .ends_with::<OrderCompleted>()
        .ends_with::<OrderCancelled>()
}
