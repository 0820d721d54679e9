//! Gives a package the library of this `meshctl`, as one file in `vendor/`: a wheel, or a compiled package for npm.
//!
//! So no registry is asked for a package of that name, and the project builds on other machines and in Docker. The file is made
//! from the sources that this program holds, and depends on nothing else. A release has both files ready, made by the same code.

mod archive;
mod npm;
mod wheel;

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use cli_base::json::read_bytes;
use cli_base::outcome::Failure;
use include_dir::Dir;
use project::contracts::folder::clean;
use project::language::Language;

use crate::generate::changes::Changes;
use crate::generate::manifest::Origin;
use archive::Files;

/// Where a release has the packed libraries, relative to the parent of `bin`.
const IN_RELEASE: &str = "share/sagamesh";
const LICENSE: &str = include_str!("../../../LICENSE");

/// The library, as a package manager installs it.
pub(in crate::generate) struct Packed {
    pub(in crate::generate) name: &'static str,
    pub(in crate::generate) bytes: Vec<u8>,
}

/// Returns the file's path in the package. `mesh` is the flag `--mesh`.
pub(in crate::generate) fn add(
    changes: &mut Changes,
    package: &Path,
    language: Language,
    mesh: Option<&str>,
) -> anyhow::Result<String> {
    let Packed { name, bytes } = file(language, mesh)?;
    let path = format!("vendor/{name}");
    changes.create_binary(package.join(&path), bytes);
    Ok(path)
}

/// `mesh` is the flag `--mesh`.
pub(in crate::generate) fn file(language: Language, mesh: Option<&str>) -> anyhow::Result<Packed> {
    let name = match language {
        Language::TypeScript => concat!("sagamesh-", env!("CARGO_PKG_VERSION"), ".tgz"),
        Language::Python => concat!("sagamesh-", env!("CARGO_PKG_VERSION"), "-py3-none-any.whl"),
    };
    let folder = mesh.map(PathBuf::from).or_else(release_folder);
    if let Some(ready) = folder.map(|folder| folder.join(name)).filter(|file| file.is_file()) {
        return Ok(Packed { name, bytes: read_bytes(&ready)? });
    }
    // A checkout or a git URL names the crates of a Rust service. The library has to fit the sidecar, which is this program.
    if let Some(folder) = mesh.filter(|_| Origin::choose(mesh).is_err()) {
        return Err(Failure::usage(format!("--mesh {folder} has no {name}: name its folder, or leave the flag out")));
    }
    let bytes = match language {
        Language::TypeScript => npm::pack(),
        Language::Python => wheel::pack(),
    };
    let bytes =
        bytes.with_context(|| format!("cannot make {name}; if you have that file, pass its folder as --mesh"))?;
    Ok(Packed { name, bytes })
}

fn release_folder() -> Option<PathBuf> {
    let program = std::env::current_exe().and_then(fs::canonicalize).ok()?;
    Some(program.ancestors().nth(2)?.join(IN_RELEASE))
}

/// The files of a compiled-in folder, without those that tools have left in the checkout.
fn sources(folder: &Dir<'_>) -> Files {
    let mut files = Files::new();
    let mut entries = Vec::from_iter(folder.entries());
    while let Some(entry) = entries.pop() {
        if entry.path().file_name().is_some_and(is_left_by_tool) {
            continue;
        }
        entries.extend(entry.children());
        if let Some(file) = entry.as_file() {
            files.insert(file.path().to_string_lossy().into_owned(), text(file.contents()));
        }
    }
    files
}

/// A file's text, whatever line endings git gave it in the checkout that this program was built in.
fn text(contents: impl AsRef<[u8]>) -> Vec<u8> {
    clean(contents.as_ref()).into_bytes()
}

fn is_left_by_tool(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name.starts_with('.') || name == "__pycache__" || name.ends_with(".egg-info")
}
