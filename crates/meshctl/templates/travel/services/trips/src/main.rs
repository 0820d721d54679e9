//! Takes requests for trips, and cancels those that get no flight.

mod cancel_trip;
mod request_trip;

use mesh::Service;

fn service() -> Service {
    Service::new("trips", env!("CARGO_PKG_VERSION"), sqlx::migrate!())
        .subscribe(cancel_trip::CancelTrip)
        .post("/trips", request_trip::RequestTrip)
        .flow(events::trip())
}

#[tokio::main]
async fn main() -> std::process::ExitCode {
    service().main().await
}

#[cfg(test)]
mod tests;
