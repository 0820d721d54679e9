//! The contracts: every fact of the shop, versioned.
//!
//! One module per owning service says what that service says. [`all`] lists the facts with their schemas, [`flow`] what is
//! expected after what, [`catalogue`] who reacts to what. The committed forms, for readers in any language, are in
//! `schemas/` and `catalogue/`; tests hold them equal to the code.

pub mod asyncapi;
pub mod catalogue;
pub mod contract;
pub mod flow;
pub mod inventory;
pub mod orders;
pub mod payments;
mod sku;

pub use contract::{Contract, FactDeclaration, TwinDeclaration, all, declare, fact, published, twin};
pub use contracts::{Currency, Money, MoneyError, Outcome, OutcomeKind, money};
pub use inventory::{FailureReason, InventoryFailed, InventoryReleased, InventoryReserved, Shortage, StockLine};
pub use orders::{CancelReason, OrderCancelled, OrderConfirmed, OrderCreated, OrderLine};
pub use payments::{DeclineReason, PaymentDeclined, PaymentProcessed, RefundIssued, RefundReason};
pub use sku::{Sku, SkuError};
