//! Renews subscriptions and collects their invoices. It has no table of its own.

mod invoice;
mod requests;
mod subscription;

use mesh::Service;
use sqlx::migrate::Migrator;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    Service::new("subscriptions", env!("CARGO_PKG_VERSION"), Migrator::DEFAULT)
        .saga::<subscription::Subscription>()
        .saga::<invoice::Invoice>()
        .post("/subscriptions", requests::Subscribe)
        .post("/subscriptions/{id}/cancel", requests::Cancel)
        .flow(billing::subscription_flow())
        .main()
        .await
}
