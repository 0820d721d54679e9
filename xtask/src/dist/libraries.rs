//! Packs the libraries for TypeScript and Python, as npm and PyPI take them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use testkit::install;

use crate::tree::{self, with_folder};

/// Where `meshctl init` looks for the packed libraries, below the prefix that has `bin/meshctl`.
pub(crate) const FOLDER: &str = "share/sagamesh";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The names of the two files.
pub(crate) fn files() -> [String; 2] {
    [format!("sagamesh-{VERSION}.tgz"), format!("sagamesh-{VERSION}-py3-none-any.whl")]
}

/// Writes the two files to `out`.
pub(crate) fn pack(out: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(out)?;
    let scratch = testkit::scratch::dir("libraries")?;
    fs::copy(tree::root().join("LICENSE"), scratch.path().join("LICENSE"))?;
    let typescript = copy("libraries/typescript", scratch.path())?;
    let read = |file| fs::read_to_string(typescript.join(file)).with_context(|| format!("cannot read {file}"));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let modules = runtime.block_on(install::node_packages(&read("package.json")?, &read("package-lock.json")?))?;
    std::os::unix::fs::symlink(modules, typescript.join("node_modules"))?;
    tree::run(Command::new("npm").args(["run", "--silent", "build"]).current_dir(&typescript))?;
    npm_pack(&typescript.join("dist"), out)?;

    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "wheel", "--quiet", "--disable-pip-version-check", "--no-deps", "--wheel-dir"]).arg(out);
    tree::run(pip.arg(copy("libraries/python", scratch.path())?))?;
    for file in files() {
        ensure!(out.join(&file).exists(), "{file} was not written: give each of libraries/ the version of Cargo.toml");
    }
    Ok(())
}

pub(crate) fn npm_pack(package: &Path, out: &Path) -> anyhow::Result<()> {
    // With trusted publishing, npm refuses a package that does not name the repository of the workflow.
    if let (Ok(server), Ok(repository)) = (std::env::var("GITHUB_SERVER_URL"), std::env::var("GITHUB_REPOSITORY")) {
        let url = format!("repository.url=git+{server}/{repository}.git");
        tree::run(Command::new("npm").args(["pkg", "set", "repository.type=git", &url]).current_dir(package))?;
    }
    let mut npm = Command::new("npm");
    tree::output(npm.args(["pack", "--ignore-scripts", "--pack-destination"]).arg(out).current_dir(package)).map(drop)
}

/// Copies the files of a library that git tracks, and the licence. Returns the copy.
fn copy(library: &str, into: &Path) -> anyhow::Result<PathBuf> {
    for path in tree::tracked()?.iter().filter(|path| Path::new(path).starts_with(library)) {
        fs::copy(tree::root().join(path), with_folder(into.join(path))?)
            .with_context(|| format!("cannot copy {path}"))?;
    }
    fs::copy(tree::root().join("LICENSE"), with_folder(into.join(library).join("LICENSE"))?)?;
    Ok(into.join(library))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_libraries_have_the_version_of_the_workspace() {
        let read = |file| fs::read_to_string(tree::root().join("libraries").join(file)).unwrap();
        assert_eq!(read("typescript/package.json").parse::<serde_json::Value>().unwrap()["version"], VERSION);
        let python: toml::Table = read("python/pyproject.toml").parse().unwrap();
        assert_eq!(python["project"]["version"].as_str(), Some(VERSION));
        for file in ["typescript/src/version.ts", "python/src/sagamesh/_registry.py"] {
            assert!(read(file).contains(&format!("VERSION = \"{VERSION}\"")), "{file} reports another version");
        }
    }
}
