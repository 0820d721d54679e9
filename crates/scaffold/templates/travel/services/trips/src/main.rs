//! Takes requests for trips, and confirms or cancels each.

mod request_trip;
mod trip;

use sagamesh::Service;

fn service() -> Service {
    Service::new("trips", env!("CARGO_PKG_VERSION"), sqlx::migrate!())
        .saga::<trip::Trip>()
        .post("/trips", request_trip::RequestTrip)
}

#[tokio::main]
async fn main() -> std::process::ExitCode {
    service().main().await
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(test)]
mod tests;
