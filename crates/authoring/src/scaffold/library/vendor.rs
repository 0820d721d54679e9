//! Copies the library of this `meshctl` into a package's `vendor/`.
//!
//! So no registry is asked for a package of that name, and the project builds on other machines and in Docker.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use cli_base::json::read_bytes;
use cli_base::outcome::Failure;
use include_dir::{Dir, include_dir};
use project::contracts::folder::{clean, hash};
use project::language::Language;
use serde_json::value::RawValue;

use crate::scaffold::changes::Changes;
use crate::scaffold::manifest::Origin;

/// Where a release has the packed libraries, relative to the parent of `bin`.
const IN_RELEASE: &str = "share/sagamesh";
/// The copy of the library's sources.
pub(in crate::scaffold) const SOURCES: &str = "vendor/sagamesh";
/// The file in that copy by which `upgrade` tells whether it was edited.
pub(in crate::scaffold) const CHECKSUMS: &str = "SHA256SUMS";
/// tsc and ts-jest would check the library's sources under the project's options, which they were not written for.
/// Their types still check the project's code.
const UNCHECKED: &str = "// @ts-nocheck\n";

// The sources are compiled in, so that a `meshctl` needs no other file, however it was installed.
static TYPESCRIPT: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../libraries/typescript/src");
const PACKAGE_JSON: &str = include_str!("../../../../../libraries/typescript/package.json");
static PYTHON: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../libraries/python/src");
const PYPROJECT: &str = include_str!("../../../../../libraries/python/pyproject.toml");
const PYTHON_README: &str = include_str!("../../../../../libraries/python/README.md");

/// Returns the copy's path in the package. `mesh` is the flag `--mesh`.
pub(in crate::scaffold) fn add(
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
    // A checkout or a git URL names the crates of a Rust service. The library has to fit the sidecar, which is this program.
    if let Some(folder) = mesh.filter(|_| Origin::choose(mesh).is_err()) {
        return Err(Failure::usage(format!("--mesh {folder} has no {packed}: name its folder, or leave the flag out")));
    }
    copy_sources(changes, language, &package.join(SOURCES))?;
    Ok(SOURCES.to_owned())
}

fn release_folder() -> Option<PathBuf> {
    let program = std::env::current_exe().and_then(fs::canonicalize).ok()?;
    Some(program.ancestors().nth(2)?.join(IN_RELEASE))
}

pub(in crate::scaffold) fn copy_sources(changes: &mut Changes, language: Language, to: &Path) -> anyhow::Result<()> {
    let mut files: BTreeMap<PathBuf, Vec<u8>> = BTreeMap::new();
    let (sources, first_line) = match language {
        Language::TypeScript => {
            // npm would install the tools with which the library itself is tested.
            let mut manifest: BTreeMap<String, Box<RawValue>> = serde_json::from_str(PACKAGE_JSON)?;
            manifest.retain(|key, _| key != "devDependencies" && key != "scripts");
            files.insert("package.json".into(), serde_json::to_vec_pretty(&manifest)?);
            (&TYPESCRIPT, UNCHECKED)
        }
        Language::Python => {
            files.insert("pyproject.toml".into(), PYPROJECT.into());
            files.insert("README.md".into(), PYTHON_README.into());
            (&PYTHON, "")
        }
    };
    let mut entries = Vec::from_iter(sources.entries());
    while let Some(entry) = entries.pop() {
        // Tools may have left these in the checkout that this program was built in.
        if entry.path().file_name().is_some_and(is_left_by_tool) {
            continue;
        }
        entries.extend(entry.children());
        if let Some(file) = entry.as_file() {
            files.insert(Path::new("src").join(file.path()), [first_line.as_bytes(), file.contents()].concat());
        }
    }
    changes.create(to.join(CHECKSUMS), String::from_iter(files.iter().map(|(name, bytes)| checksum(name, bytes))));
    files.into_iter().for_each(|(name, bytes)| changes.create_binary(to.join(name), bytes));
    Ok(())
}

pub(in crate::scaffold) fn is_left_by_tool(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name.starts_with('.') || name == "__pycache__" || name.ends_with(".egg-info")
}

/// A file's line in [`CHECKSUMS`]. It does not depend on the line endings with which git checks the file out.
pub(in crate::scaffold) fn checksum(name: &Path, bytes: &[u8]) -> String {
    format!("{}  {}\n", hash(clean(bytes).as_bytes()), name.display())
}
