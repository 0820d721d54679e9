//! Holds the customers' accounts and charges them for their orders.
//!
//! | hears | does | says |
//! |---|---|---|
//! | `OrderCreated` | debits the customer's account, or finds that it cannot | `PaymentProcessed` or `PaymentDeclined` |
//! | `InventoryFailed` | credits the account back, once, as a new entry | `RefundIssued` |
//! | `OrderCancelled` | refunds if it charged; leaves a tombstone if it has not | `RefundIssued` or nothing |
//!
//! Data flows one way: [`http`] or [`subscribers`], [`domain`] (which decides), [`ledger`] and [`store`], `tx.publish`,
//! commit. `docs/services/payments.md` is the page for people.

use std::process::ExitCode;

use mesh::Service;

pub mod domain;
pub mod http;
pub mod ledger;
pub mod replay;
mod settlement;
pub mod store;
pub mod subscribers;

/// The service, ready to run.
#[must_use]
pub fn service() -> Service {
    Service::new("payments", env!("CARGO_PKG_VERSION"), sqlx::migrate!())
        .subscribe(subscribers::ChargeCustomer)
        .subscribe(subscribers::RefundFailedOrder)
        .subscribe(subscribers::RefundCancelledOrder)
        .routes(http::routes())
        .openapi(http::openapi())
        .replay(replay::Balances)
}

/// What the runtime ends with when it cannot be configured.
const USAGE: u8 = 2;

/// The whole program: reads the command line and the environment, and runs the service until it is told to end.
pub async fn run() -> ExitCode {
    if let Err(error) = http::token().check() {
        eprintln!("payments: {error}");
        return ExitCode::from(USAGE);
    }
    service().main().await
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
