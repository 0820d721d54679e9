//! Builds the programs under comparison.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use tokio::process::Command;

/// The target directory that this program was built in.
pub(crate) fn target() -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe()?;
    Ok(own.ancestors().nth(2).context("this program is not in a target directory")?.to_owned())
}

/// Makes a release build of `workspace` in [`target`]. Both sides of a comparison get thin LTO.
pub(crate) async fn build(workspace: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    let mut cargo = Command::new(env!("CARGO"));
    // `cargo run` has set these for the benchmark. Build scripts that watch them would have nearly everything rebuilt.
    let is_ours = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_ours)) {
        cargo.env_remove(name);
    }
    cargo.args(["build", "--release", "--locked", "--target-dir"]).arg(target()?).args(arguments);
    cargo.env("CARGO_PROFILE_RELEASE_LTO", "thin");
    let status = cargo.current_dir(workspace).status().await.context("cannot run cargo")?;
    ensure!(status.success(), "the programs in {} do not build ({status})", workspace.display());
    Ok(())
}

/// Builds the services of the lean saga.
pub(crate) async fn build_services() -> anyhow::Result<()> {
    build(Path::new(env!("CARGO_MANIFEST_DIR")), &["--package=lean"]).await
}
