//! Reads the repository's files as text, and runs Cargo and other commands on them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

/// The prefixes of the variables that `cargo run` sets for our own package. If a build inherited them, build scripts that watch them,
/// such as ring's, would see a change, and nearly everything would be rebuilt.
pub(crate) const OWN_PACKAGE_VARIABLES: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

/// The root of the checkout that this program was built in.
pub(crate) fn root() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().unwrap_or(own).to_owned()
}

/// Cargo's target directory.
pub(crate) fn target() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// A command for the Cargo that launched this program, run in the repository root.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments).current_dir(root());
    remove_variables(&mut command, &OWN_PACKAGE_VARIABLES);
    command
}

/// Keeps a command from inheriting the variables whose names begin with one of `prefixes`.
pub(crate) fn remove_variables(command: &mut Command, prefixes: &[&str]) {
    let is_listed = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_listed)) {
        command.env_remove(name);
    }
}

/// The standard output of a command that has to succeed.
pub(crate) fn output(command: &mut Command) -> anyhow::Result<String> {
    let shown = format!("{command:?}");
    let output = command.output().with_context(|| format!("cannot run {shown}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{shown} ended with {}:\n{errors}", output.status);
    String::from_utf8(output.stdout).with_context(|| format!("{shown} printed invalid UTF-8"))
}

/// Runs a command that has to succeed, with inherited output.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<()> {
    let shown = format!("{command:?}");
    let status = command.status().with_context(|| format!("cannot run {shown}"))?;
    anyhow::ensure!(status.success(), "{shown} ended with {status}");
    Ok(())
}

/// The files that git tracks, and those that are new and not ignored.
pub(crate) fn paths() -> anyhow::Result<Vec<String>> {
    list_files(&["--cached", "--others", "--exclude-standard"])
}

/// The files that git tracks.
pub(crate) fn tracked() -> anyhow::Result<Vec<String>> {
    list_files(&["--cached"])
}

fn list_files(flags: &[&str]) -> anyhow::Result<Vec<String>> {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z"]).args(flags).current_dir(root());
    let list = output(&mut git).context("the list of files comes from git")?;
    Ok(list.split_terminator('\0').map(str::to_owned).collect())
}

/// Creates the parent folder of `path`, and returns `path`.
pub(crate) fn with_folder(path: PathBuf) -> anyhow::Result<PathBuf> {
    let folder = path.parent().unwrap_or(&path);
    std::fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
    Ok(path)
}

/// Resolves a relative link to a path from the repository root.
pub(crate) fn beside(path: &str, link: &str) -> String {
    let mut parts: Vec<&str> = path.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            "." | "" => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// Text files, keyed by their `/`-separated path from the root.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    pub(crate) files: BTreeMap<String, String>,
}

impl Tree {
    /// Reads the tracked files, and the untracked ones that are not ignored.
    pub(crate) fn read() -> anyhow::Result<Self> {
        let root = root();
        // A file that was removed and not committed yet is left out. A binary one counts as empty, so that links find it.
        let text = |path: &str| Some(String::from_utf8(std::fs::read(root.join(path)).ok()?).unwrap_or_default());
        // What a link leads to is checked in its own place.
        let text = |path: &str| text(path).filter(|_| !root.join(path).is_symlink());
        let files = paths()?.into_iter().filter_map(|path| text(&path).map(|text| (path, text))).collect();
        Ok(Self { files })
    }

    /// The files whose path ends with `ending`.
    pub(crate) fn ending<'a>(&'a self, ending: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let all = self.files.iter().map(|(path, text)| (path.as_str(), text.as_str()));
        all.filter(move |(path, _)| path.ends_with(ending))
    }

    /// The Rust sources.
    pub(crate) fn rust(&self) -> impl Iterator<Item = (&str, &str)> {
        self.ending(".rs")
    }

    #[cfg(test)]
    pub(crate) fn of<const N: usize>(files: [(&str, &str); N]) -> Self {
        Self { files: files.map(|(path, text)| (path.to_owned(), text.to_owned())).into() }
    }
}

/// Whether a source file contains only tests.
pub(crate) fn is_test(path: &str) -> bool {
    path.ends_with("tests.rs") || path.split('/').any(|part| part == "tests")
}
