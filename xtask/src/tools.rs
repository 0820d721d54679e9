//! Finds the pinned programs that the checks run.

use std::ffi::OsString;
use std::path::PathBuf;

use sagamesh_testkit::install;

/// This version of a program from conda-forge, or else the bare name of the program, for the `PATH` to resolve.
pub(crate) fn pinned(package: &'static str, version: &str, program: &'static str) -> anyhow::Result<PathBuf> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    Ok(runtime.block_on(install::conda_forge(package, version, program)).unwrap_or_else(|error| {
        println!("{error}, so {program} has to be on the PATH");
        program.into()
    }))
}

/// The `PATH` with the newest Python first. conda-forge builds it with profile-guided optimisation, and starting Python programs is
/// much of the system tests' time.
pub(crate) fn path_with_newest_python() -> anyhow::Result<OsString> {
    let python = pinned("python", "3.15.1", "python3")?;
    let folder = python.parent().filter(|folder| folder.is_absolute()).map(PathBuf::from);
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    Ok(std::env::join_paths(folder.into_iter().chain(std::env::split_paths(&inherited)))?)
}
