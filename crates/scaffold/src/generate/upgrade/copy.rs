//! Replaces a package's own copy of the library with that of this release.

use std::fs;
use std::path::{Component, Path, PathBuf};

use semver::Version;

use super::draft::Draft;
use super::package_files::{BUILD_SCRIPT, manifests};
use super::requirement;
use crate::generate::library::Package;
use crate::generate::library::vendor::{self, Packed};
use crate::library_version::CURRENT;

/// While these files match the manifests, `build.sh` installs nothing.
const INSTALL_RECORDS: [&str; 2] = [".venv/installed.txt", "node_modules/.installed"];

/// The path of the copy that a manifest names.
pub(super) fn path_in(manifest: &str) -> Option<&str> {
    let code = manifest.lines().filter_map(|line| line.split('#').next());
    let words = code.flat_map(|line| line.split([' ', '"', '\'', ':', '[']));
    let mut paths = words.map(|word| word.trim_start_matches("./"));
    paths.find(|path| version_in_name(Path::new(path)).is_some())
}

/// The version of a wheel or of a package for npm.
pub(super) fn version_in_name(file: &Path) -> Option<Version> {
    let rest = file.file_name()?.to_str()?.strip_prefix("sagamesh-")?;
    requirement::version(rest.strip_suffix(".tgz").or_else(|| rest.strip_suffix("-py3-none-any.whl"))?)
}

/// `old` is the copy's path in the manifests, and `mesh` the flag `--mesh`.
pub(super) fn replace(
    draft: &mut Draft<'_>,
    package: Package<'_>,
    old: &str,
    version: &Version,
    mesh: Option<&str>,
) -> anyhow::Result<()> {
    let old_path = resolved(package.directory, old);
    if !old_path.starts_with(&draft.project.root) {
        draft.leave(package.directory, format!("its library {old} is not in this project: replace it with {CURRENT}"));
        return Ok(());
    }
    for path in INSTALL_RECORDS.map(|file| package.directory.join(file)).into_iter().chain([old_path.clone()]) {
        draft.plan.remove(path);
    }
    let Packed { name, bytes } = vendor::file(package.language, mesh)?;
    draft.plan.set(old_path.with_file_name(name), bytes);
    draft.diff += &format!("{}: {version} -> {CURRENT}, in {name}\n", draft.relative(&old_path).display());

    let new = Path::new(old).with_file_name(name);
    for (path, text) in manifests(draft, package)? {
        draft.set_text(&path, &text.replace(old, &new.to_string_lossy()))?;
    }
    for file in files_that_name(draft, package, old)? {
        draft.leave(&file, format!("it names {old}, which is gone: the library is now {}", new.display()));
    }
    Ok(())
}

/// A path of a manifest as an absolute one, without `..`. The file need not exist.
fn resolved(directory: &Path, path: &str) -> PathBuf {
    let mut resolved = PathBuf::new();
    for component in directory.join(path).components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
        }
    }
    resolved
}

/// The files in the package's own folder that still name the old copy, such as a Dockerfile. An install rewrites the lock files, and
/// the next step the build script.
fn files_that_name(draft: &Draft<'_>, package: Package<'_>, old: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(package.directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !path.is_file() || name.starts_with('.') || name.contains("lock") || name == BUILD_SCRIPT {
            continue;
        }
        let bytes = draft.plan.bytes(&path)?.unwrap_or_default();
        if String::from_utf8_lossy(&bytes).contains(old) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}
