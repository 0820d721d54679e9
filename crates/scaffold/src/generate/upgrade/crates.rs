//! Updates a Rust project's manifests to the crates of this release.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use cli_base::outcome::Failure;
use project::{Program, Project};
use semver::Version;
use toml_edit::{DocumentMut, Item, TableLike};

use super::draft::Draft;
use super::{is_outdated, requirement};
use crate::generate::manifest::Origin;
use crate::generate::source_file;
use crate::library_version::CURRENT;

/// The runtime's package in a registry, and the prefix of the others.
const FAMILY: &str = "sagamesh";
/// The keys of a dependency that say where it comes from.
const PLACE_KEYS: [&str; 6] = ["path", "git", "rev", "tag", "branch", "version"];

/// The names of the services in Rust.
pub(super) fn services(project: &Project) -> impl Iterator<Item = &str> {
    project.services.iter().filter(|it| matches!(it.program, Program::Cargo(_))).map(|it| it.name.as_str())
}

/// Where a dependency comes from. All of Sagamesh's crates in a project have the place of its runtime.
#[derive(PartialEq)]
enum Place {
    Registry,
    Git(String),
    /// The folder `crates` of a checkout or an archive.
    Folder(PathBuf),
}

struct Dependency<'a> {
    package: String,
    item: &'a mut Item,
}

impl Dependency<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.item.get(key)?.as_str()
    }

    fn place(&self, manifest: &Path) -> Option<Place> {
        if let Some(path) = self.get("path") {
            let folder = manifest.parent()?.join(path).parent()?.to_owned();
            return Some(Place::Folder(folder.canonicalize().unwrap_or(folder)));
        }
        let is_published = self.package.split('-').next() == Some(FAMILY) && self.required().is_some();
        match self.get("git") {
            Some(url) => Some(Place::Git(url.to_owned())),
            None if is_published => Some(Place::Registry),
            None => None,
        }
    }

    fn required(&self) -> Option<&str> {
        self.item.as_str().or_else(|| self.get("version"))
    }

    /// Requires this release from the registry, and keeps an exact requirement exact.
    fn raise(&mut self) {
        let operator = if self.required().is_some_and(|it| it.starts_with('=')) { "=" } else { "" };
        let version = if self.item.is_str() { &mut *self.item } else { &mut self.item["version"] };
        set(version, &format!("{operator}{CURRENT}"));
    }

    /// Keeps the features, and every other key that does not name the place.
    fn move_to(&mut self, origin: &Origin) {
        let place = origin.place(&self.package);
        let Some(table) = self.item.as_table_like_mut() else { return };
        let has_same_keys = place.iter().all(|(key, _)| table.contains_key(key));
        for key in PLACE_KEYS.iter().filter(|key| place.iter().all(|(kept, _)| kept != *key)) {
            table.remove(key);
        }
        for (key, value) in &place {
            set(table.entry(key).or_insert(toml_edit::value("")), value);
        }
        if let Some(table) = self.item.as_inline_table_mut().filter(|_| !has_same_keys) {
            table.fmt();
        }
    }
}

/// Replaces a value, and keeps the spaces and the comment around it.
fn set(item: &mut Item, text: &str) {
    if let Some(value) = item.as_value_mut() {
        let decor = value.decor().clone();
        *value = text.into();
        *value.decor_mut() = decor;
    }
}

/// The dependencies of every kind, at any depth of a manifest.
fn dependencies(table: &mut dyn TableLike) -> Vec<Dependency<'_>> {
    let mut found = Vec::new();
    for (key, item) in table.iter_mut() {
        let Some(table) = item.as_table_like_mut() else { continue };
        if !key.get().ends_with("dependencies") {
            found.extend(dependencies(table));
            continue;
        }
        for (name, item) in table.iter_mut() {
            let package = item.get("package").and_then(Item::as_str).unwrap_or(name.get()).to_owned();
            found.push(Dependency { package, item });
        }
    }
    found
}

pub(super) fn upgrade(draft: &mut Draft<'_>, mesh: Option<&str>) -> anyhow::Result<()> {
    let project = draft.project;
    if services(project).next().is_none() {
        return Ok(());
    }
    let mut manifests = manifests(draft)?;
    let runtime = manifests.iter_mut().find_map(|(path, manifest)| {
        let mut runtimes = dependencies(manifest.as_table_mut()).into_iter().filter(|it| it.package == FAMILY);
        runtimes.find_map(|it| Some((path.clone(), it.place(path)?, it.required().map(str::to_owned))))
    });
    let Some((file, place, required)) = runtime else {
        draft.leave(
            &project.root,
            format!("no Cargo.toml here says where `sagamesh` comes from: make sure that it is {CURRENT}"),
        );
        return Ok(());
    };
    if let Some(version) = version(draft, &place, required.as_deref())
        && !is_outdated(&version, &file)?
    {
        return Ok(());
    }
    let origin = new_origin(project, &place, mesh)?;
    if origin.is_none() && place != Place::Registry {
        let task = format!(
            "update the repository or folder of Sagamesh to {CURRENT}, or name one with --mesh PATH_OR_GIT_URL"
        );
        draft.leave(&file, task);
        return Ok(());
    }
    for (path, manifest) in &mut manifests {
        for mut dependency in dependencies(manifest.as_table_mut()) {
            if dependency.place(path).as_ref() != Some(&place) {
                continue;
            }
            match &origin {
                Some(origin) => dependency.move_to(origin),
                None => dependency.raise(),
            }
        }
        draft.set_text(path, &manifest.to_string())?;
    }
    Ok(())
}

/// The project's own manifest, and then those of its packages.
fn manifests(draft: &Draft<'_>) -> anyhow::Result<Vec<(PathBuf, DocumentMut)>> {
    let root = &draft.project.root;
    let sources = source_file::crate_roots(root);
    let folders = sources.iter().flat_map(|file| file.ancestors().skip(1)).filter(|folder| folder.starts_with(root));
    let mut found = Vec::new();
    for path in BTreeSet::from_iter(folders).into_iter().map(|folder| folder.join("Cargo.toml")) {
        let Some(text) = draft.text(&path)? else { continue };
        let manifest =
            text.parse::<DocumentMut>().map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
        found.push((path, manifest));
    }
    Ok(found)
}

/// The version of the runtime at a place. The lock file tells it for a repository, and for a folder that is gone.
fn version(draft: &Draft<'_>, place: &Place, required: Option<&str>) -> Option<Version> {
    let read = |path: &Path| toml::from_str::<serde_json::Value>(&draft.text(path).ok()??).ok();
    let locked = || {
        let lock = read(&draft.project.root.join("Cargo.lock"))?;
        requirement::version(lock["package"].as_array()?.iter().find(|it| it["name"] == FAMILY)?["version"].as_str()?)
    };
    match place {
        Place::Registry => {
            let lowest = semver::VersionReq::parse(required?).ok()?.comparators.into_iter().next()?;
            Some(Version::new(lowest.major, lowest.minor.unwrap_or(0), lowest.patch.unwrap_or(0)))
        }
        Place::Git(_) => locked(),
        Place::Folder(crates) => match read(&crates.with_file_name("Cargo.toml")) {
            Some(manifest) => requirement::version(manifest["workspace"]["package"]["version"].as_str()?),
            None => locked(),
        },
    }
}

/// Without `--mesh`, a project keeps its repository, which may be a fork, and a copy of the crates in its own folder.
/// It always keeps its registry.
fn new_origin(project: &Project, place: &Place, mesh: Option<&str>) -> anyhow::Result<Option<Origin>> {
    let installed = || Origin::choose(None).ok();
    Ok(match place {
        Place::Registry => None,
        _ if mesh.is_some() => Some(Origin::choose(mesh)?),
        Place::Git(ours) => installed().filter(|origin| matches!(origin, Origin::Git { url, .. } if url == ours)),
        Place::Folder(folder) => installed().filter(|_| !folder.starts_with(&project.root)),
    })
}
