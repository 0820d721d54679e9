//! The payments service: holds customer accounts, charges them for orders and issues refunds.
//!
//! A request enters through `http` and an event through `subscribers`. `domain` decides, `ledger` and `store` write
//! the change, and `tx.publish` adds the resulting event to the same transaction.
//!
#![doc = include_str!("service.md")]

use std::process::ExitCode;

use sagamesh::Service;

#[doc(hidden)]
pub mod domain;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod ledger;
#[doc(hidden)]
pub mod replay;
mod settlement;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod subscribers;

/// Builds the service with its subscribers and routes.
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

/// The exit code for invalid configuration, the same as the runtime's.
const USAGE: u8 = 2;

/// Reads the command line and the environment, then runs the service until shutdown.
pub async fn run() -> ExitCode {
    if let Err(error) = http::token().check() {
        eprintln!("payments: {error}");
        return ExitCode::from(USAGE);
    }
    service().main().await
}

#[cfg(test)]
mod testing;
