//! The inventory service: tracks the stock of each SKU and reserves it for paid orders.
//!
//! A request enters through `http` and an event through `subscribers`. `domain` decides, `store` writes the change, and
//! `tx.publish` adds the resulting event to the same transaction.
//!
#![doc = include_str!("service.md")]

use std::process::ExitCode;

use sagamesh::{Service, Table};

#[doc(hidden)]
pub mod domain;
#[doc(hidden)]
pub mod http;
mod replay;
mod settlement;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod subscribers;

/// Builds the service with its subscribers and routes.
#[must_use]
pub fn service() -> Service {
    Service::new("inventory", env!("CARGO_PKG_VERSION"), sqlx::migrate!())
        .subscribe(subscribers::NoteOrder)
        .subscribe(subscribers::ReserveStock)
        .subscribe(subscribers::ReleaseStock)
        .routes(http::routes())
        .openapi(http::openapi())
        .capture(Table::new("reservation").key("order_id", "order_id").as_found())
        .capture(Table::new("stock").key("sku", "sku").as_found())
        .replay(replay::Levels)
}

/// The exit code for invalid configuration, the same as the runtime's.
const USAGE: u8 = 2;

/// Reads the command line and the environment, then runs the service until shutdown.
pub async fn run() -> ExitCode {
    if let Err(error) = http::token().check() {
        eprintln!("inventory: {error}");
        return ExitCode::from(USAGE);
    }
    service().main().await
}

#[cfg(test)]
mod testing;
