//! Books the seats that trips ask for.

mod book_flight;
mod release_flight;

use sagamesh::Service;

fn service() -> Service {
    Service::new("flights", env!("CARGO_PKG_VERSION"), sqlx::migrate!())
        .subscribe(book_flight::BookFlight)
        .subscribe(release_flight::ReleaseFlight)
}

#[tokio::main]
async fn main() -> std::process::ExitCode {
    service().main().await
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(test)]
mod tests;
