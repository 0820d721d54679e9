//! The versioned events of the example shop.
//!
//! Each service has a module with the events that it publishes. [`all`] lists the events with their schemas, [`flow`]
//! declares the flows, and [`catalogue`] lists publishers and subscribers. The generated files for other languages are
//! in `schemas/` and `catalogue/`; tests check that they match the code.

pub mod asyncapi;
pub mod catalogue;
pub mod contract;
pub mod flow;
pub mod inventory;
pub mod orders;
pub mod payments;
mod sku;

#[doc(hidden)]
pub use contract::fact;
pub use contract::{Contract, FactDeclaration, TwinDeclaration, all, declare, published, qualified_name, twin};
pub use contracts::{Currency, Money, MoneyError, Outcome, OutcomeKind, money};
pub use inventory::{FailureReason, InventoryFailed, InventoryReleased, InventoryReserved, Shortage, StockLine};
pub use orders::{CancelReason, OrderCancelled, OrderConfirmed, OrderCreated, OrderLine};
pub use payments::{DeclineReason, PaymentDeclined, PaymentProcessed, RefundIssued, RefundReason};
pub use sku::{Sku, SkuError};
