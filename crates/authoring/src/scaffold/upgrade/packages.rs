//! Finds and replaces the library of each package in Python or TypeScript.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use project::Project;
use project::language::Language;
use semver::Version;
use walkdir::{DirEntry, WalkDir};

use super::draft::Draft;
use super::{RELEASED, is_outdated, requirement};
use crate::library_version::CURRENT;
use crate::scaffold::changes::Changes;
use crate::scaffold::library::Package;
use crate::scaffold::library::vendor::{self, CHECKSUMS, SOURCES};

/// While these files match the manifests, `build.sh` installs nothing.
const INSTALL_RECORDS: [&str; 2] = [".venv/installed.txt", "node_modules/.installed"];
/// How many edited files of a library are named.
const NAMED_MAX: usize = 5;

/// Each package with its absolute path, and its first service. The one in the project's own folder comes first.
pub(super) fn all(project: &Project) -> Vec<(Package<'_>, &str)> {
    let mut packages = BTreeMap::new();
    for service in project.library_services() {
        let Some(language) = Language::of_service(service) else { continue };
        let package = Package { language, directory: &service.directory };
        packages.entry((&service.directory, language.name())).or_insert((package, service.name.as_str()));
    }
    packages.into_values().collect()
}

/// The library that a package's manifests ask for.
pub(super) struct Installed {
    /// Its path in the package, if it is in `vendor/`.
    pub(super) copy: Option<String>,
    pub(super) version: Option<Version>,
}

impl Installed {
    pub(super) fn find(draft: &Draft<'_>, package: Package<'_>) -> anyhow::Result<Self> {
        let manifests = manifests(draft, package)?;
        let copy = manifests.iter().find_map(|(_, text)| requirement::vendored(text));
        let version = match copy {
            Some(SOURCES) => version_of_sources(draft, package)?,
            Some(packed) => packed.trim_end_matches(".tgz").split('-').nth(1).and_then(requirement::version),
            None => manifests.iter().flat_map(|(_, text)| requirement::all(text)).map(|it| it.version).max(),
        };
        Ok(Self { copy: copy.map(str::to_owned), version })
    }
}

fn manifests(draft: &Draft<'_>, package: Package<'_>) -> anyhow::Result<Vec<(PathBuf, String)>> {
    let names: &[&str] = match package.language {
        Language::TypeScript => &["package.json"],
        Language::Python => &["requirements.txt", "requirements-dev.txt", "pyproject.toml"],
    };
    let mut found = Vec::new();
    for path in names.iter().map(|name| package.directory.join(name)) {
        found.extend(draft.text(&path)?.map(|text| (path, text)));
    }
    Ok(found)
}

fn version_of_sources(draft: &Draft<'_>, package: Package<'_>) -> anyhow::Result<Option<Version>> {
    let folder = package.directory.join(SOURCES);
    let manifest: Option<serde_json::Value> = match package.language {
        Language::TypeScript => draft.plan.json(&folder.join("package.json"))?,
        Language::Python => draft.text(&folder.join("pyproject.toml"))?.and_then(|text| toml::from_str(&text).ok()),
    };
    Ok(manifest.and_then(|it| requirement::version(it.get("project").unwrap_or(&it)["version"].as_str()?)))
}

pub(super) fn upgrade(draft: &mut Draft<'_>, mesh: Option<&str>) -> anyhow::Result<()> {
    let project = draft.project;
    for (package, _) in all(project) {
        let Installed { copy, version } = Installed::find(draft, package)?;
        match (copy, version) {
            (_, Some(version)) if !is_outdated(&version, package.directory)? => {}
            (Some(copy), version) => replace_copy(draft, package, &copy, version.as_ref(), mesh)?,
            (None, Some(_)) => raise_requirements(draft, package)?,
            (None, None) => draft.leave(
                package.directory,
                format!("cannot tell the version of its library from its manifests: make sure that it is {CURRENT}"),
            ),
        }
    }
    for service in project.services.iter().filter(|it| it.subscribers.is_some() && Language::of_service(it).is_none()) {
        let name = &service.name;
        let task =
            format!("{name} is on none of Sagamesh's libraries: see the charts' UPGRADING.md for changes to its code");
        draft.leave(&service.directory, task);
    }
    Ok(())
}

fn raise_requirements(draft: &mut Draft<'_>, package: Package<'_>) -> anyhow::Result<()> {
    for (path, text) in manifests(draft, package)? {
        match requirement::raised(&text, CURRENT) {
            Some(text) => draft.set_text(&path, &text)?,
            None => draft.leave(&path, format!("it limits sagamesh with a range or a hash: require {CURRENT}")),
        }
    }
    Ok(())
}

fn replace_copy(
    draft: &mut Draft<'_>,
    package: Package<'_>,
    old: &str,
    version: Option<&Version>,
    mesh: Option<&str>,
) -> anyhow::Result<()> {
    let sources = package.directory.join(SOURCES);
    let mut changes = Changes::new(package.directory);
    let new = if old == SOURCES {
        vendor::copy_sources(&mut changes, package.language, &sources)?;
        SOURCES.to_owned()
    } else {
        vendor::add(&mut changes, package.directory, package.language, mesh)?
    };
    let edited = if new == SOURCES { edited_files(draft, package, version)? } else { Vec::new() };
    if !edited.is_empty() {
        let (count, names) = (edited.len(), edited[..edited.len().min(NAMED_MAX)].join(", "));
        let remedy = "To replace it, move the folder out of the project and run `meshctl upgrade` again";
        draft.leave(&sources, format!("it stays, because {count} file(s) differ from its release: {names}.\n{remedy}"));
        return Ok(());
    }
    let old_path = package.directory.join(old);
    for path in files_at(&old_path)?.into_iter().chain(INSTALL_RECORDS.map(|file| package.directory.join(file))) {
        draft.plan.remove(path);
    }
    changes.into_files().for_each(|(path, bytes)| draft.plan.set(path, bytes));
    let before = version.map_or_else(|| "missing".to_owned(), Version::to_string);
    draft.diff += &format!("{}: {before} -> {CURRENT}\n", draft.relative(&old_path).display());
    for (path, text) in manifests(draft, package)? {
        draft.set_text(&path, &text.replace(old, &new))?;
    }
    Ok(())
}

/// The files in the copy of a library's sources that its release does not have in this form.
fn edited_files(draft: &Draft<'_>, package: Package<'_>, version: Option<&Version>) -> anyhow::Result<Vec<String>> {
    let folder = package.directory.join(SOURCES);
    let recorded =
        || RELEASED.get_file(format!("{}/{}/{CHECKSUMS}", version?, package.language.name()))?.contents_utf8();
    let own = draft.text(&folder.join(CHECKSUMS))?;
    let checksums = own.as_deref().or_else(recorded).unwrap_or_default();
    let mut edited = Vec::new();
    for path in files_at(&folder)? {
        let name = path.strip_prefix(&folder)?;
        let is_left_by_tool = name.starts_with("build") || name.iter().any(vendor::is_left_by_tool);
        if is_left_by_tool || name == Path::new(CHECKSUMS) {
            continue;
        }
        if !checksums.contains(&vendor::checksum(name, &draft.plan.bytes(&path)?.unwrap_or_default())) {
            edited.push(name.display().to_string());
        }
    }
    edited.sort();
    Ok(edited)
}

/// A file, or the files below a folder. Hidden ones and `node_modules` are not the library's, and are left out.
fn files_at(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(Vec::from_iter(path.exists().then(|| path.to_owned())));
    }
    let is_own = |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy();
        name != "node_modules" && !name.starts_with('.')
    };
    let entries = WalkDir::new(path).min_depth(1).into_iter().filter_entry(is_own);
    let mut files = entries.map(|entry| entry.map(DirEntry::into_path)).collect::<Result<Vec<_>, _>>()?;
    files.retain(|file| file.is_file());
    Ok(files)
}
