//! Pays sellers through a bank, and reverses payouts. It has no table of its own.

mod bank;
mod transfers;

use sagamesh::Service;
use sqlx::migrate::Migrator;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    let bank = bank::Bank::from_env();
    Service::new("payouts", env!("CARGO_PKG_VERSION"), Migrator::DEFAULT)
        .subscribe_call(transfers::PaySeller(bank.clone()))
        .subscribe_call(transfers::ReversePayout(bank))
        .main()
        .await
}
