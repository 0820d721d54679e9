//! Charges cards at a payment gateway, and reports what the gateway and the bank notify it of.

mod charge_card;
mod webhooks;

use mesh::Service;
use sqlx::migrate::Migrator;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    Service::new("charges", env!("CARGO_PKG_VERSION"), Migrator::DEFAULT)
        .subscribe_call(charge_card::ChargeCard(reqwest::Client::new()))
        .post("/subscriptions/{id}/card", webhooks::NoteCard)
        .post("/invoices/{id}/transfer", webhooks::NoteTransfer)
        .flow(billing::transfer_flow())
        .main()
        .await
}
