//! Knows how much there is of each SKU and sets it aside for orders that are paid.
//!
//! | hears | does | says |
//! |---|---|---|
//! | `OrderCreated` and `PaymentProcessed`, in whichever order | when both are known, reserves every line or none | `InventoryReserved` or `InventoryFailed` |
//! | `OrderCancelled` | releases if it reserved; leaves a tombstone if it has not | `InventoryReleased` or nothing |
//!
//! Data flows one way: [`http`] or [`subscribers`], [`domain`] (which decides), [`store`], `tx.publish`, commit.
//! `docs/services/inventory.md` is the page for people.

use std::process::ExitCode;

use mesh::Service;

pub mod domain;
pub mod http;
mod replay;
mod settlement;
pub mod store;
pub mod subscribers;

/// The service, ready to run.
#[must_use]
pub fn service() -> Service {
    Service::new("inventory", env!("CARGO_PKG_VERSION"), sqlx::migrate!())
        .subscribe_batch(subscribers::NoteOrder)
        .subscribe(subscribers::ReserveStock)
        .subscribe(subscribers::ReleaseStock)
        .routes(http::routes())
        .openapi(http::openapi())
        .replay(replay::Levels)
}

/// What the runtime ends with when it cannot be configured.
const USAGE: u8 = 2;

/// The whole program: reads the command line and the environment, and runs the service until it is told to end.
pub async fn run() -> ExitCode {
    if let Err(error) = http::token().check() {
        eprintln!("inventory: {error}");
        return ExitCode::from(USAGE);
    }
    service().main().await
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
