//! The list of the shop's events.

pub use sagamesh_contracts::contract::{
    Contract, EventDeclaration, TwinDeclaration, declare, never_null, qualified_name, twin,
};

use crate::{
    InventoryFailed, InventoryReleased, InventoryReserved, OrderCancelled, OrderConfirmed, OrderCreated, OrderOverdue,
    PaymentDeclined, PaymentProcessed, RefundIssued,
};

/// Every event of the shop, in its current major version.
pub fn all() -> Vec<EventDeclaration> {
    vec![
        declare::<OrderCreated>(),
        declare::<OrderConfirmed>(),
        declare::<OrderCancelled>(),
        declare::<OrderOverdue>(),
        declare::<PaymentProcessed>(),
        declare::<PaymentDeclined>(),
        declare::<RefundIssued>(),
        declare::<InventoryReserved>(),
        declare::<InventoryFailed>(),
        declare::<InventoryReleased>(),
    ]
}

/// Every published major version of every event, oldest first. Each decodes to the current one.
pub fn published() -> Vec<EventDeclaration> {
    all().iter().flat_map(EventDeclaration::majors).collect()
}
