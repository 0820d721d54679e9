//! Runs any of the shop's services from one binary: `shop-under-test orders serve`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

pub(crate) mod clock;
mod next;

use clock::clock;

/// The name of a simulated next release of the orders service.
pub const ORDERS_NEXT: &str = "orders-next";

const SERVICES: [&str; 5] = ["orders", ORDERS_NEXT, "payments", "inventory", "notifications"];

/// Runs the service that the first argument names.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let called_as = arguments.next().unwrap_or_default();
    match called_as.to_str() {
        Some("orders") => run_orders(orders::service),
        Some(ORDERS_NEXT) => run_orders(next::service),
        Some("payments") => run(async { payments::service().clock(clock()).main().await }),
        Some("inventory") => run(async { inventory::service().clock(clock()).main().await }),
        Some("notifications") => run(async {
            match notifications::Settings::from_environment().and_then(notifications::service) {
                Ok(service) => service.clock(clock()).main().await,
                Err(error) => refuse(&error.to_string()),
            }
        }),
        _ => become_service(arguments),
    }
}

/// Re-executes this binary with the service's name as `argv[0]`, because a service parses the whole command line.
fn become_service(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let Some(service) = arguments.next().filter(|name| SERVICES.iter().any(|service| name == service)) else {
        return refuse(&format!("the first argument must be one of {}", SERVICES.join(", ")));
    };
    match std::env::current_exe() {
        // `exec` returns only when it failed.
        Ok(program) => refuse(&Command::new(program).arg0(service).args(arguments).exec().to_string()),
        Err(error) => refuse(&error.to_string()),
    }
}

fn run_orders(release: fn(orders::Settings) -> sagamesh::Service) -> ExitCode {
    run(async {
        match orders::Settings::from_environment() {
            Ok(settings) => release(settings).clock(clock()).main().await,
            Err(error) => refuse(&error.to_string()),
        }
    })
}

fn run(service: impl Future<Output = ExitCode>) -> ExitCode {
    match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime.block_on(service),
        Err(error) => refuse(&error.to_string()),
    }
}

fn refuse(why: &str) -> ExitCode {
    eprintln!("shop-under-test: {why}");
    ExitCode::from(2)
}
