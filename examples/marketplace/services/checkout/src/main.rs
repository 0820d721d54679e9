//! Takes orders, and completes or cancels each. It has no table of its own.

mod order;
mod requests;

use sagamesh::Service;
use sqlx::migrate::Migrator;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    Service::new("checkout", env!("CARGO_PKG_VERSION"), Migrator::DEFAULT)
        .saga::<order::Order>()
        .post("/orders", requests::PlaceOrder)
        .post("/orders/{order_id}/cancel", requests::CancelOrder)
        .flow(marketplace::order_flow())
        .main()
        .await
}
