//! Answers for the sellers, and keeps their balances.

mod balances;
mod offers;

use sagamesh::Service;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    Service::new("sellers", env!("CARGO_PKG_VERSION"), sqlx::migrate!("services/sellers/migrations"))
        .subscribe(offers::AnswerOffer)
        .subscribe(offers::ReleasePart)
        .subscribe(balances::CreditSeller)
        .subscribe(balances::DebitSeller)
        .routes(balances::routes())
        .main()
        .await
}
