//! Replaces a package's own copy of the library, which is a file or a folder of sources, with the file of this release.

use std::fs;
use std::path::{Component, Path, PathBuf};

use semver::Version;
use toml_edit::{DocumentMut, InlineTable};

use super::draft::Draft;
use super::package_files::{BUILD_SCRIPT, manifests};
use super::{requirement, sources};
use crate::generate::library::Package;
use crate::generate::library::vendor::{self, Packed};
use crate::library_version::CURRENT;

/// While these files match the manifests, `build.sh` installs nothing.
const INSTALL_RECORDS: [&str; 2] = [".venv/installed.txt", "node_modules/.installed"];
/// How many edited files of a library are named.
const NAMED_MAX: usize = 5;
/// The ways in which package managers link a folder, and what a file needs in their place.
const LINKS: [(&str, &str); 6] = [
    (", editable = true", ""),
    ("editable = true, ", ""),
    (", develop = true", ""),
    ("develop = true, ", ""),
    ("\"link:", "\"file:"),
    ("\"portal:", "\"file:"),
];

/// The path of the copy that a manifest names.
pub(super) fn path_in(manifest: &str) -> Option<&str> {
    let code = manifest.lines().filter_map(|line| line.split('#').next());
    let words = code.flat_map(|line| line.split([' ', '"', '\'', ':', '[']));
    let mut paths = words.map(|word| word.trim_start_matches("./").trim_end_matches('/'));
    paths.find(|path| sources::are_at(path) || version_in_name(Path::new(path)).is_some())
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
    version: Option<&Version>,
    mesh: Option<&str>,
) -> anyhow::Result<()> {
    let old_path = resolved(package.directory, old);
    if !old_path.starts_with(&draft.project.root) {
        draft.leave(package.directory, format!("its library {old} is not in this project: replace it with {CURRENT}"));
        return Ok(());
    }
    let mut old_files = vec![old_path.clone()];
    if sources::are_at(old) {
        let edited = sources::edited(draft, package.language, &old_path, version)?;
        if !edited.is_empty() {
            let names = edited[..edited.len().min(NAMED_MAX)].join(", ");
            let why = format!("it stays, because {} file(s) differ from its release: {names}", edited.len());
            let remedy = "To replace it, move the folder out of the project and run `meshctl upgrade` again";
            draft.leave(&old_path, format!("{why}.\n{remedy}"));
            return Ok(());
        }
        old_files = sources::files(&old_path)?;
    }
    for path in old_files.into_iter().chain(INSTALL_RECORDS.map(|file| package.directory.join(file))) {
        draft.plan.remove(path);
    }
    let Packed { name, bytes } = vendor::file(package.language, mesh)?;
    draft.plan.set(old_path.with_file_name(name), bytes);
    let before = version.map_or_else(|| "missing".to_owned(), Version::to_string);
    draft.diff += &format!("{}: {before} -> {CURRENT}, in {name}\n", draft.relative(&old_path).display());

    let new = Path::new(old).with_file_name(name);
    for (path, text) in manifests(draft, package)? {
        let text = out_of_workspace(&text, old).unwrap_or(text);
        draft.set_text(&path, &renamed(&text, old, &new.to_string_lossy()))?;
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

/// `uv add` makes a folder a member of the workspace, which a wheel cannot be. `None` if the manifest has no such member.
fn out_of_workspace(manifest: &str, folder: &str) -> Option<String> {
    let mut document: DocumentMut = manifest.parse().ok()?;
    document.get("tool")?.get("uv")?.get("sources")?.get("sagamesh")?.get("workspace")?;
    let uv = document["tool"]["uv"].as_table_like_mut()?;
    uv.get_mut("sources")?["sagamesh"] = toml_edit::value(InlineTable::from_iter([("path", folder)]));
    let workspace = uv.get_mut("workspace")?.as_table_like_mut()?;
    let members = workspace.get_mut("members")?.as_array_mut()?;
    members.retain(|member| member.as_str().and_then(path_in) != Some(folder));
    if members.is_empty() && workspace.len() == 1 {
        uv.remove("workspace");
    }
    Some(document.to_string())
}

/// The manifest with the file `new` wherever it has the whole path `old`.
fn renamed(manifest: &str, old: &str, new: &str) -> String {
    let continues_path = |letter: char| letter.is_alphanumeric() || "-_./".contains(letter);
    let of_line = |line: &str| {
        let (before, after) = line.split_once(old)?;
        let after = after.trim_start_matches('/');
        if after.starts_with(continues_path) {
            return None;
        }
        let before = before.trim_start_matches("--editable ").trim_start_matches("-e ");
        Some(LINKS.iter().fold(format!("{before}{new}{after}"), |line, (link, file)| line.replace(link, file)))
    };
    manifest.split_inclusive('\n').map(|line| of_line(line).unwrap_or_else(|| line.to_owned())).collect()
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
        if String::from_utf8_lossy(&bytes).split(old).skip(1).any(|after| !after.starts_with('-')) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCES: &str = "vendor/sagamesh";
    const WHEEL: &str = "vendor/sagamesh-1.2.3-py3-none-any.whl";

    #[test]
    fn every_way_to_name_the_sources_becomes_one_to_name_the_file() {
        for (before, after) in [
            ("a\n-e ./PATH/[django]\nb", "a\n./PATH[django]\nb"),
            (r#"sagamesh = { path = "PATH", editable = true }"#, r#"sagamesh = { path = "PATH" }"#),
            (r#"sagamesh = {develop = true, path = "PATH"}"#, r#"sagamesh = {path = "PATH"}"#),
            (r#""sagamesh": "link:./PATH","#, r#""sagamesh": "file:./PATH","#),
        ] {
            let before = before.replace("PATH", SOURCES);
            assert_eq!(path_in(&before), Some(SOURCES));
            assert_eq!(renamed(&before, SOURCES, WHEEL), after.replace("PATH", WHEEL));
        }
        for other in ["mypy_path = 'vendor/sagamesh/src'", "./vendor/sagamesh-extras", "sagamesh-meshctl-1.2.3.tgz"] {
            assert_eq!((path_in(other), &*renamed(other, SOURCES, WHEEL)), (None, other));
        }
    }

    #[test]
    fn the_library_leaves_a_workspace_of_uv_and_other_members_stay() {
        let source = "[tool.uv.sources]\nsagamesh = { workspace = true }\n";
        let expected = "[tool.uv.sources]\nsagamesh = { path = \"vendor/sagamesh\" }\n";
        let with =
            |members: &str| out_of_workspace(&format!("{source}[tool.uv.workspace]\nmembers = {members}\n"), SOURCES);
        assert_eq!(with("['vendor/sagamesh']").as_deref(), Some(expected));
        let kept = format!("{expected}[tool.uv.workspace]\nmembers = ['a']\n");
        assert_eq!(with("['a', './vendor/sagamesh']"), Some(kept));
        assert_eq!(out_of_workspace(expected, SOURCES), None);
    }

    #[test]
    fn renaming_any_text_twice_changes_nothing_more() {
        let pieces = ["./vendor/sagamesh", "/", "-e ", "\"link:", "[", " ", "\n", "é", "#"];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let text: String = (0..8).map(|_| pieces[random.usize(..pieces.len())]).collect();
            let once = renamed(&text, SOURCES, WHEEL);
            assert_eq!(renamed(&once, SOURCES, WHEEL), once, "{text:?}");
            assert_eq!(once.lines().count(), text.lines().count(), "{text:?}");
        }
    }
}
