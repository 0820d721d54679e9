//! Copies the library of this `meshctl` into a package's `vendor/`.
//!
//! So no registry is asked for a package of that name, and the project builds on other machines and in Docker.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use serde_json::value::RawValue;

use crate::base::json::{entries, read_bytes};
use crate::base::outcome::Failure;
use crate::commands::scaffold::changes::Changes;
use crate::commands::scaffold::manifest::Origin;
use crate::project::language::Language;

/// Where a release has the packed libraries, relative to the parent of `bin`.
const IN_RELEASE: &str = "share/sagamesh";
/// The copy of the library's sources.
const SOURCES: &str = "vendor/sagamesh";

/// Returns the copy's path in the package. `mesh` is the flag `--mesh`.
pub(super) fn add(
    changes: &mut Changes,
    package: &Path,
    language: Language,
    mesh: Option<&str>,
) -> anyhow::Result<String> {
    let packed = match language {
        Language::TypeScript => concat!("sagamesh-", env!("CARGO_PKG_VERSION"), ".tgz"),
        Language::Python => concat!("sagamesh-", env!("CARGO_PKG_VERSION"), "-py3-none-any.whl"),
    };
    let folder = mesh.map(PathBuf::from).or_else(release_folder);
    if let Some(file) = folder.map(|folder| folder.join(packed)).filter(|file| file.is_file()) {
        changes.create_binary(package.join("vendor").join(packed), read_bytes(&file)?);
        return Ok(format!("vendor/{packed}"));
    }
    let clone = tempfile::tempdir()?;
    let checkout = match Origin::choose(mesh)? {
        Origin::Folder(folder) => Some(folder),
        Origin::Git { url, revision } => Some(fetch(&url, revision.as_deref(), clone.path())?),
        Origin::Registry { .. } => None,
    };
    let sources = checkout.map(|checkout| checkout.join("libraries").join(language.name()));
    let Some(sources) = sources.filter(|sources| sources.join("src").is_dir()) else {
        return Err(Failure::usage(format!(
            "the library {packed} is not here: name its folder, a checkout or a git URL with --mesh"
        )));
    };
    for part in ["src", "package.json", "pyproject.toml", "README.md", "LICENSE"] {
        copy(changes, &sources.join(part), &package.join(SOURCES).join(part))?;
    }
    Ok(SOURCES.to_owned())
}

fn release_folder() -> Option<PathBuf> {
    let program = std::env::current_exe().and_then(fs::canonicalize).ok()?;
    Some(program.ancestors().nth(2)?.join(IN_RELEASE))
}

fn fetch(url: &str, revision: Option<&str>, folder: &Path) -> anyhow::Result<PathBuf> {
    let (clone, checkout) =
        (["clone", "--no-checkout", "--", url, "."], ["checkout", revision.unwrap_or("HEAD"), "--"]);
    for arguments in [&clone[..], &checkout] {
        let output = Command::new("git").args(arguments).current_dir(folder).stdin(Stdio::null()).output();
        let output = output.context("cannot run git")?;
        let printed = String::from_utf8_lossy(&output.stderr);
        anyhow::ensure!(output.status.success(), "cannot fetch the library with git: {}", printed.trim_end());
    }
    Ok(folder.to_owned())
}

fn copy(changes: &mut Changes, from: &Path, to: &Path) -> anyhow::Result<()> {
    let name = from.file_name().unwrap_or_default().to_string_lossy();
    if name.starts_with('.') || name == "__pycache__" || name.ends_with(".egg-info") || !from.exists() {
        return Ok(());
    }
    if from.is_dir() {
        let mut inner = entries(from)?.into_iter();
        return inner.try_for_each(|path| copy(changes, &path, &to.join(path.file_name().unwrap_or_default())));
    }
    let mut bytes = read_bytes(from)?;
    if name == "package.json" {
        // npm would install the tools with which the library itself is tested.
        let mut manifest: BTreeMap<String, Box<RawValue>> = serde_json::from_slice(&bytes)?;
        manifest.retain(|key, _| key != "devDependencies" && key != "scripts");
        bytes = serde_json::to_vec_pretty(&manifest)?;
    }
    changes.create_binary(to, bytes);
    Ok(())
}
