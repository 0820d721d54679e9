//! Gets the libraries for TypeScript and Python, as npm and PyPI take them.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;

use crate::tree::{self, with_folder};

/// Where `meshctl init` looks for the packed libraries, below the prefix that has `bin/meshctl`.
pub(crate) const FOLDER: &str = "share/sagamesh";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The names of the two files.
pub(crate) fn files() -> [String; 2] {
    [format!("sagamesh-{VERSION}.tgz"), format!("sagamesh-{VERSION}-py3-none-any.whl")]
}

/// Puts the two files below `prefix`. Its `bin/meshctl` makes them for new projects, so they are what a build from the source gives.
pub(crate) fn pack(prefix: &Path) -> anyhow::Result<()> {
    let scratch = sagamesh_testkit::scratch::dir("libraries")?;
    for (language, file) in ["typescript", "python"].into_iter().zip(files()) {
        let mut init = Command::new(prefix.join("bin/meshctl"));
        init.args(["init", language, "--language", language, "--no-sync"]);
        tree::output(init.current_dir(scratch.path()))?;
        let made = scratch.path().join(language).join("vendor").join(&file);
        fs::copy(made, with_folder(prefix.join(FOLDER).join(&file))?).with_context(|| format!("cannot copy {file}"))?;
    }
    Ok(())
}

/// The arguments of `npm pkg set` in a workflow. With trusted publishing, npm refuses a package that does not name its repository.
pub(crate) fn repository_fields() -> Option<[String; 2]> {
    let server = std::env::var("GITHUB_SERVER_URL").ok()?;
    let repository = std::env::var("GITHUB_REPOSITORY").ok()?;
    Some(["repository.type=git".to_owned(), format!("repository.url=git+{server}/{repository}.git")])
}

pub(crate) fn npm_pack(package: &Path, out: &Path) -> anyhow::Result<()> {
    if let Some(fields) = repository_fields() {
        tree::run(Command::new("npm").args(["pkg", "set"]).args(fields).current_dir(package))?;
    }
    let mut npm = Command::new("npm");
    tree::output(npm.args(["pack", "--ignore-scripts", "--pack-destination"]).arg(out).current_dir(package)).map(drop)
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
