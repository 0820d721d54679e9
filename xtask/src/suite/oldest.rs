//! Runs a selection of both tiers on the oldest servers, interpreters and drivers that we promise.

mod libraries;

use std::ffi::OsString;
use std::process::Command;
use std::time::Instant;

use sagamesh_testkit::install::{self, NATS_SERVER_OLDEST, POSTGRES_OLDEST, Version};
use tokio::runtime::Runtime;

use super::{Report, TEST};
use crate::tree;

/// Test programs, with filters for the tests that depend most on a version: the runtime's SQL and its use of JetStream, each adapter
/// with a real sidecar, the libraries' own tests, and the sandbox of `explore`.
const SELECTION: [(&str, &[&str]); 3] = [
    ("runtime", &["consumer::", "end_to_end::", "janitor::", "kv::", "reconcile::", "relay::", "sql::"]),
    ("libraries", &["keeps_every_guarantee", "a_signup_undoes"]),
    ("system_libraries", &["keeps_every_guarantee", "library_passes_its_own_tests"]),
];

/// Returns whether the tests passed.
pub(crate) fn run() -> anyhow::Result<bool> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let variables = install_versions(&runtime)?;
    let begun = Instant::now();
    let mut reports = Vec::new();
    for (program, filters) in SELECTION {
        let mut test = tree::cargo(&TEST);
        test.args(["--test", program, "--"]).args(filters);
        // With `TESTKIT_SERVERS=pinned`, the tests would pass over the Node.js on the `PATH`.
        test.envs(variables.clone()).env_remove("TESTKIT_SERVERS");
        let mut report = Report::of(&mut test)?;
        report.require_matches(filters);
        reports.push(report);
    }
    Ok(reports.into_iter().sum::<Report>().conclude(begun.elapsed()))
}

/// Prints each version as the program or its installer reports it. Returns the variables with which tests use them.
fn install_versions(runtime: &Runtime) -> anyhow::Result<[(&'static str, OsString); 4]> {
    let forge = |package, version: String, program| runtime.block_on(install::conda_forge(package, &version, program));
    // The minor versions of PostgreSQL only fix faults, so any of them will do.
    let postgres = runtime.block_on(install::postgres_major(POSTGRES_OLDEST.major))?.directory.join("postgres");
    let nats = runtime.block_on(install::nats_server_version(&exactly(NATS_SERVER_OLDEST)))?.path;
    let python = forge("python", exactly(libraries::python()?), "python3")?;
    // conda-forge leaves out some releases of Node.js, so this is its newest of the oldest major version.
    let node = forge("nodejs", libraries::node()?.major.to_string(), "node")?;
    println!("\n== versions");
    for (name, program) in [("PostgreSQL", &postgres), ("NATS", &nats), ("Python", &python), ("Node.js", &node)] {
        print!("{name}: {}", tree::output(Command::new(program).arg("--version"))?);
    }

    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let folders = [python.with_file_name(""), node.with_file_name("")];
    let path = std::env::join_paths(folders.into_iter().chain(std::env::split_paths(&inherited)))?;
    let pins = tree::target().join("oldest");
    libraries::pin_python(runtime, &python, &pins)?;
    libraries::pin_typescript(&path, &pins)?;
    Ok([
        ("PATH", path),
        ("TESTKIT_POSTGRES_BIN", postgres.into()),
        ("TESTKIT_NATS_SERVER", nats.into()),
        ("LIBRARY_PINS", pins.into()),
    ])
}

/// All three numbers, because an installer takes two as a range.
fn exactly(Version { major, minor, patch }: Version) -> String {
    format!("{major}.{minor}.{patch}")
}
