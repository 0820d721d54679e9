//! Runs the service of the lean saga that `LEAN_SERVICE` names. All three are one program, because an optimised link is slow.

mod events;
mod inventory;
mod orders;
mod payments;

use std::process::ExitCode;
use std::sync::LazyLock;

/// Whether the handlers defer their statements.
static DEFERS: LazyLock<bool> = LazyLock::new(|| std::env::var_os("LEAN_DEFERRED").is_some());

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    let service = match std::env::var("LEAN_SERVICE").as_deref() {
        Ok("orders") => orders::service(),
        Ok("payments") => payments::service(),
        Ok("inventory") => inventory::service(),
        _ => {
            eprintln!("set LEAN_SERVICE to orders, payments or inventory");
            return ExitCode::FAILURE;
        }
    };
    service.main().await
}
