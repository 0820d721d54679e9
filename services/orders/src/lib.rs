//! The orders service: accepts orders and tracks each one until it is confirmed or cancelled.
//!
//! A request enters through `http` and an event through `subscribers`. `domain` decides, `store` writes the change, and
//! `tx.publish` adds the resulting event to the same transaction.
//!
#![doc = include_str!("service.md")]

use std::process::ExitCode;
use std::time::Duration;

use sagamesh::Service;
use sagamesh::http::Operation;

#[doc(hidden)]
pub mod deadline;
#[doc(hidden)]
pub mod domain;
#[doc(hidden)]
pub mod http;
mod replay;
pub mod settings;
mod settlement;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod subscribers;

pub use settings::Settings;

/// How often a replica runs [`deadline::OrderDeadline`].
const DEADLINE_PERIOD: Duration = Duration::from_secs(5);

/// Builds the service with its subscribers, timers and routes.
#[must_use]
pub fn service(settings: Settings) -> Service {
    Service::new("orders", env!("CARGO_PKG_VERSION"), sqlx::migrate!())
        .subscribe(subscribers::ConfirmOrder)
        .subscribe(subscribers::CancelDeclinedOrder)
        .subscribe(subscribers::CancelRefundedOrder)
        .subscribe(subscribers::CancelOverdueOrder)
        .every(DEADLINE_PERIOD, deadline::OrderDeadline)
        .routes(http::routes(settings))
        .operation::<http::PlaceOrder>()
        .operation::<http::CancelOrder>()
        .route_of(http::PlaceOrder::NAME, "POST /orders")
        .route_of(http::CancelOrder::NAME, "POST /orders/{order_id}/cancel")
        .flow(events::flow::order())
        .openapi(http::openapi())
        .replay(replay::Requests(settings))
}

/// The exit code for invalid configuration, the same as the runtime's.
const USAGE: u8 = 2;

/// Reads the command line and the environment, then runs the service until shutdown.
pub async fn run() -> ExitCode {
    match Settings::from_environment() {
        Ok(settings) => service(settings).main().await,
        Err(error) => {
            eprintln!("orders: {error}");
            ExitCode::from(USAGE)
        }
    }
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
