//! Measures `meshctl explore` in a new project of each language.

use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::ensure;

use crate::report::{Report, Series};

/// Times `explore --races` on the demo requests of what `meshctl init` writes. The time includes the demo and the sandbox's start.
pub(crate) fn templates(report: &mut Report, runs: usize) -> anyhow::Result<()> {
    let build = if cfg!(debug_assertions) { "a debug" } else { "a release" };
    report.section(&format!("Explore the templates: the demo's flows and their races, with {build} build of meshctl"));
    let folder = tempfile::tempdir()?;
    for language in ["python", "typescript", "rust"] {
        let project = folder.path().join(language).display().to_string();
        meshctl(&["init", &project, "--language", language, "--mesh", ".."])?;
        // This builds the project, and installs the servers.
        meshctl(&["demo", "--project", &project])?;
        let mut seconds = Series::new(format!("{language}, s"));
        for _ in 0..runs {
            seconds.push(meshctl(&["explore", "--races", "--strict", "--no-build", "--project", &project])?);
        }
        report.series(&seconds);
    }
    Ok(())
}

/// Runs this program as `meshctl`, and returns the seconds that it took.
fn meshctl(arguments: &[&str]) -> anyhow::Result<f64> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("meshctl").args(arguments).stdin(Stdio::null()).current_dir(env!("CARGO_MANIFEST_DIR"));
    command.env("SAGAMESH_NETWORK", "prefer-isolated");
    let begun = Instant::now();
    let ended = command.output()?;
    ensure!(ended.status.success(), "meshctl {}: {}", arguments.join(" "), String::from_utf8_lossy(&ended.stderr));
    Ok(begun.elapsed().as_secs_f64())
}
