//! Books the rooms that trips ask for.

mod book_hotel;
mod release_hotel;

use sagamesh::Service;

fn service() -> Service {
    Service::new("hotels", env!("CARGO_PKG_VERSION"), sqlx::migrate!())
        .subscribe(book_hotel::BookHotel)
        .subscribe(release_hotel::ReleaseHotel)
}

#[tokio::main]
async fn main() -> std::process::ExitCode {
    service().main().await
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(test)]
mod tests;
