//! The shop's four services inside `meshctl`, so that one installed program can run the demo.

use std::process::ExitCode;

use cli_base::outcome::{Failure, exit_code};
use project::shop::host::{self, SERVICE};

/// Runs a shop service until it exits, if this process was started as one. Call it first in `main`.
pub async fn run_if_asked() -> Option<ExitCode> {
    host::register();
    let name = std::env::var_os(SERVICE)?;
    Some(match name.to_str() {
        Some("orders") => orders::run().await,
        Some("payments") => payments::run().await,
        Some("inventory") => inventory::run().await,
        Some("notifications") => notifications::run().await,
        _ => exit_code(Err(Failure::usage(format!(
            "{SERVICE} is {name:?}, which is not a service of the shop: unset it"
        )))),
    })
}
