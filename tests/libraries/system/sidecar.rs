//! Tests the sidecar beside programs that use no library: the example `polyglot`, and scripted ones.

mod declared;
mod migrations;
mod notes;
mod programs;
mod protocol;
mod reload;
mod rollout;
mod scripted;

use rig::Project;

/// An empty folder, with the packages of the example from the cache.
async fn with_example_packages() -> Project {
    let credits =
        ["requirements.txt", "requirements-dev.txt"].map(|file| format!("examples/polyglot/apps/credits/{file}"));
    Project::with_packages("examples/polyglot/apps/members", &credits).await
}
