//! The versioned events of the example shop.
//!
//! Each service has a module with the events that it publishes. [`all`] lists the events with their schemas, [`flow`]
//! declares the flows, and [`catalogue`] lists publishers and subscribers. The generated files for other languages are
//! in `schemas/` and `catalogue/`; tests check that they match the code.
//!
//! # Adding an event
//!
//! 1. Add the struct to its service's module, to this file and to `contract::all`.
//! 2. List it in a `publishes![]`, and add a step to `flow.rs` if a service must answer it.
//! 3. Add a sample for each reason code, and rows to `tests/contracts/bodies.rs` and `generated.rs`.
//! 4. Run `cargo mesh sync` and `cargo mesh check`.

pub mod asyncapi;
pub mod catalogue;
pub mod contract;
pub mod flow;
pub mod inventory;
pub mod orders;
pub mod payments;
mod sku;

pub use contract::{Contract, EventDeclaration, TwinDeclaration, all, declare, published, qualified_name, twin};
pub use inventory::{FailureReason, InventoryFailed, InventoryReleased, InventoryReserved, Shortage, StockLine};
pub use orders::{CancelReason, OrderCancelled, OrderConfirmed, OrderCreated, OrderLine, OrderOverdue};
pub use payments::{DeclineReason, PaymentDeclined, PaymentProcessed, RefundIssued, RefundReason};
pub use sagamesh_contracts::{Currency, Money, MoneyError, Outcome, OutcomeKind, money};
pub use sku::{Sku, SkuError};
