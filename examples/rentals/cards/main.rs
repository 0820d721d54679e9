//! Charges cards at a payment gateway over HTTP, and refunds the bookings that are cancelled.

mod charge;
mod gateway;
mod payment;
mod refund;

use std::process::ExitCode;

use sagamesh::Service;

use gateway::Gateway;

#[tokio::main]
async fn main() -> ExitCode {
    let gateway = Gateway::from_env();
    Service::new("cards", env!("CARGO_PKG_VERSION"), sqlx::migrate!("cards/migrations"))
        .subscribe_call(charge::ChargeCard(gateway.clone()))
        .subscribe(refund::NoteCancellation)
        .subscribe_call(refund::RefundCard(gateway))
        .routes(payment::routes())
        .main()
        .await
}
