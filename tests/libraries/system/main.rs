//! Tests services in other languages behind `meshctl sidecar`: the example, services on a library, and a scripted program.

mod alone;
mod declared;
mod edits;
mod libraries;
mod notes;
mod programs;
#[path = "../../commands/any_project/sidecar/project.rs"]
mod project;
mod protocol;
mod reload;
mod rollout;
mod scripted;
#[path = "../../commands/any_project/sidecar/suite/mod.rs"]
mod suite;
mod teams;
mod timing;

use project::{MESHCTL, PATIENCE, Project, SECRET, execute, until};

/// Repeats a `meshctl` command in the project until it prints `expected`.
async fn until_printed(project: &Project, line: &str, expected: &str) -> (i32, String) {
    let command = || {
        let mut command = project.command(MESHCTL);
        command.args(line.split(' '));
        command
    };
    crate::printed::until_printed(command, expected).await
}

/// An empty folder, with the packages of the example from the cache.
async fn with_example_packages() -> Project {
    let credits =
        ["requirements.txt", "requirements-dev.txt"].map(|file| format!("examples/polyglot/apps/credits/{file}"));
    Project::with_packages("examples/polyglot/apps/members", &credits).await
}
