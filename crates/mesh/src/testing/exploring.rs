//! Runs `meshctl explore` as a test of a whole project.

use std::process::Command;

use anyhow::Context;

/// Runs every interleaving of the steps of some flows on all services of the project, as `meshctl explore` does with these arguments.
/// Without a file it explores the demo requests.
///
/// It builds the services. `meshctl` comes from the variable `MESHCTL`, or else from the `PATH`.
///
/// ```no_run
/// sagamesh::testing::explore(&["../../flows/cancelled.jsonl"]).unwrap();
/// ```
///
/// # Errors
/// The report, when an order fails; or why `meshctl` cannot run.
pub fn explore(arguments: &[&str]) -> anyhow::Result<()> {
    let mut meshctl = Command::new(std::env::var_os("MESHCTL").unwrap_or_else(|| "meshctl".into()));
    // Build scripts would take the variables of the test's own package for a change, and run again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|it| name.to_string_lossy().starts_with(it)) {
            meshctl.env_remove(name);
        }
    }
    let ended = meshctl.arg("explore").args(arguments).output();
    let ended = ended.context("cannot run meshctl: put it on the PATH, or set MESHCTL to its path")?;
    let [report, messages] = [&ended.stdout, &ended.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    anyhow::ensure!(ended.status.success(), "{messages}\n{report}");
    print!("{report}");
    Ok(())
}
