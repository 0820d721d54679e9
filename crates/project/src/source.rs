//! Locates the sources of Sagamesh's libraries for this copy of `meshctl`.
//!
//! Unless `meshctl` came from a registry, a new project depends on them by git revision or by path. They are located at
//! run time, because the binary contains no path from the build machine.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use cli_base::outcome::Failure;

/// The path of the sources in the release archive, relative to the parent of `bin`.
const IN_ARCHIVE: &str = "share/sagamesh/source";
/// The file in which `cargo install` records its installations, in the parent of `bin`.
const CARGO_RECORD: &str = ".crates2.json";

/// Where the libraries come from. A folder is the absolute path of the workspace: the runtime is `crates/mesh` in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// Installed by `cargo install --git`.
    Git {
        /// The repository, without branch or tag.
        url: String,
        /// The full hash of the commit.
        revision: String,
    },
    /// Unpacked from the release archive.
    Archive(PathBuf),
    /// Built in a checkout, installed from one by `cargo install --path`, or run inside one.
    Checkout(PathBuf),
}

impl Source {
    /// The workspace, when it is on this machine.
    pub fn folder(&self) -> Option<&Path> {
        match self {
            Source::Git { .. } => None,
            Source::Archive(folder) | Source::Checkout(folder) => Some(folder),
        }
    }
}

/// The sources that this program was installed from; failing that, the checkout around the working directory.
///
/// # Errors
/// A usage error when there is neither, as for a program that was copied away from its installation.
pub fn installed() -> anyhow::Result<Source> {
    let program = std::env::current_exe().and_then(fs::canonicalize).context("cannot find this program's own file")?;
    find(&program, std::env::current_dir().ok().as_deref()).ok_or_else(|| {
        Failure::usage(format!(
            "{} is not in a release archive, an installation by cargo or a checkout, so Sagamesh's libraries cannot be \
             found: name them with --mesh PATH_OR_GIT_URL",
            program.display()
        ))
    })
}

fn find(program: &Path, working_directory: Option<&Path>) -> Option<Source> {
    let prefix = program.ancestors().nth(2);
    let archive = prefix.map(|prefix| prefix.join(IN_ARCHIVE)).filter(|folder| is_workspace(folder));
    let around = |path: &Path| path.ancestors().find(|folder| is_workspace(folder)).map(Path::to_owned);
    prefix
        .and_then(installed_by_cargo)
        .or(archive.map(Source::Archive))
        .or_else(|| around(program).or_else(|| around(working_directory?)).map(Source::Checkout))
}

fn is_workspace(folder: &Path) -> bool {
    ["Cargo.toml", "crates/mesh/Cargo.toml", "crates/envelope/Cargo.toml"]
        .iter()
        .all(|file| folder.join(file).is_file())
}

/// Cargo's record has a key such as `sagamesh-meshctl 0.1.0 (git+https://example.com/mesh?tag=v1#COMMIT)` for each package.
fn installed_by_cargo(prefix: &Path) -> Option<Source> {
    let record: serde_json::Value = serde_json::from_slice(&fs::read(prefix.join(CARGO_RECORD)).ok()?).ok()?;
    let ours = concat!("sagamesh-meshctl ", env!("CARGO_PKG_VERSION"), " (");
    let origin = record["installs"].as_object()?.keys().find_map(|key| key.strip_prefix(ours)?.strip_suffix(')'))?;
    match origin.split_once('+')? {
        ("git", location) => {
            let (url, revision) = location.rsplit_once('#')?;
            let url = url.split_once('?').map_or(url, |(url, _)| url);
            Some(Source::Git { url: url.to_owned(), revision: revision.to_owned() })
        }
        ("path", url) => {
            let package = reqwest::Url::parse(url).ok()?.to_file_path().ok()?;
            package.ancestors().find(|folder| is_workspace(folder)).map(|folder| Source::Checkout(folder.to_owned()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn workspace(folder: PathBuf) -> PathBuf {
        for package in ["", "crates/mesh", "crates/envelope"] {
            fs::create_dir_all(folder.join(package)).unwrap();
            fs::write(folder.join(package).join("Cargo.toml"), "").unwrap();
        }
        folder
    }

    fn record(prefix: &Path, origin: &str) {
        let ours = format!("sagamesh-meshctl {} ({origin})", env!("CARGO_PKG_VERSION"));
        let installs = json!({ "installs": { "another 1.0.0 (git+https://example.com/other#ff)": {}, ours: {} } });
        fs::write(prefix.join(CARGO_RECORD), installs.to_string()).unwrap();
    }

    #[test]
    fn an_installation_from_git_names_its_commit_even_inside_a_checkout() {
        let prefix = tempfile::tempdir().unwrap();
        let checkout = workspace(prefix.path().join("checkout"));
        for location in ["ssh://git@example.com/mesh.git#0a1b", "ssh://git@example.com/mesh.git?tag=v1#0a1b"] {
            record(prefix.path(), &format!("git+{location}"));
            let expected = Source::Git { url: "ssh://git@example.com/mesh.git".into(), revision: "0a1b".into() };
            assert_eq!(find(&prefix.path().join("bin/meshctl"), Some(&checkout)), Some(expected));
        }
    }

    #[test]
    fn an_installation_from_a_path_uses_the_checkout_if_it_exists() {
        let prefix = tempfile::tempdir().unwrap();
        let program = prefix.path().join("bin/meshctl");
        let checkout = workspace(prefix.path().join("my mesh"));
        record(prefix.path(), &format!("path+file://{}/my%20mesh/crates/meshctl", prefix.path().display()));
        assert_eq!(find(&program, None), Some(Source::Checkout(checkout.clone())));
        fs::remove_dir_all(checkout).unwrap();
        assert_eq!(find(&program, None), None);
    }

    #[test]
    fn an_archive_that_was_unpacked_in_a_checkout_keeps_its_own_sources() {
        let root = tempfile::tempdir().unwrap();
        let checkout = workspace(root.path().to_owned());
        let sources = workspace(checkout.join("target/dist/share/sagamesh/source"));
        assert_eq!(find(&checkout.join("target/dist/bin/meshctl"), Some(&checkout)), Some(Source::Archive(sources)));
    }

    #[test]
    fn the_executables_checkout_wins_over_the_working_directory() {
        let root = tempfile::tempdir().unwrap();
        let built = workspace(root.path().join("built"));
        let here = workspace(root.path().join("here"));
        let inside = here.join("crates/mesh");
        assert_eq!(find(&built.join("target/debug/meshctl"), Some(&inside)), Some(Source::Checkout(built)));
        assert_eq!(find(&root.path().join("bin/meshctl"), Some(&inside)), Some(Source::Checkout(here)));
        assert_eq!(find(&root.path().join("bin/meshctl"), Some(root.path())), None);
    }
}
