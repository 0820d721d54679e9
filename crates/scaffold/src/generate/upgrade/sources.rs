//! Reads the copy of a library's sources, which a project has if a release up to 0.5.0 has written it.

use std::path::{Path, PathBuf};

use project::contracts::folder::{clean, hash};
use project::language::Language;
use semver::Version;
use walkdir::{DirEntry, WalkDir};

use super::draft::Draft;
use super::{RELEASED, requirement};
use crate::generate::library::vendor;

/// The file in the copy that has the hash of each other file.
const CHECKSUMS: &str = "SHA256SUMS";

/// Whether a path in a manifest is that of such a copy.
pub(super) fn are_at(path: &str) -> bool {
    Path::new(path).ends_with("vendor/sagamesh")
}

pub(super) fn version(draft: &Draft<'_>, language: Language, folder: &Path) -> anyhow::Result<Option<Version>> {
    let manifest: Option<serde_json::Value> = match language {
        Language::TypeScript => draft.plan.json(&folder.join("package.json"))?,
        Language::Python => draft.text(&folder.join("pyproject.toml"))?.and_then(|text| toml::from_str(&text).ok()),
    };
    Ok(manifest.and_then(|it| requirement::version(it.get("project").unwrap_or(&it)["version"].as_str()?)))
}

/// The names of the files that the copy's release does not have in this form.
pub(super) fn edited(
    draft: &Draft<'_>,
    language: Language,
    folder: &Path,
    version: Option<&Version>,
) -> anyhow::Result<Vec<String>> {
    let recorded = || RELEASED.get_file(format!("{}/{}/{CHECKSUMS}", version?, language.name()))?.contents_utf8();
    let own = draft.text(&folder.join(CHECKSUMS))?;
    let checksums = own.as_deref().or_else(recorded).unwrap_or_default();
    let mut edited = Vec::new();
    for path in files(folder)? {
        let name = path.strip_prefix(folder)?;
        let is_left_by_tool = name.starts_with("build") || name.iter().any(vendor::is_left_by_tool);
        if is_left_by_tool || name == Path::new(CHECKSUMS) {
            continue;
        }
        // Another package may have shared the copy, and have removed it.
        let Some(bytes) = draft.plan.bytes(&path)? else { continue };
        if !checksums.contains(&format!("{}  {}\n", hash(clean(&bytes).as_bytes()), name.display())) {
            edited.push(name.display().to_string());
        }
    }
    edited.sort();
    Ok(edited)
}

/// The files of the copy. Hidden ones and `node_modules` are not the library's, and are left out.
pub(super) fn files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !folder.is_dir() {
        return Ok(Vec::new());
    }
    let is_own = |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy();
        name != "node_modules" && !name.starts_with('.')
    };
    let entries = WalkDir::new(folder).min_depth(1).into_iter().filter_entry(is_own);
    let mut files = entries.map(|entry| entry.map(DirEntry::into_path)).collect::<Result<Vec<_>, _>>()?;
    files.retain(|file| file.is_file());
    Ok(files)
}
