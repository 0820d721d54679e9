//! Stages the file changes of `sync`. Reads through the plan see the project as it will be after them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context;
use cli_base::json;
use cli_base::outcome::Failure;
use project::Project;
use project::contracts::files::ContractFiles;
use project::contracts::folder::{ContractFolder, clean};
use project::nats::{Config, config};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sidecar::subscribers::Subscribers;
use walkdir::WalkDir;

/// The mark in the first line of a generated text file.
pub(super) const GENERATED: &str = "Written by `meshctl sync`";

/// New file contents by absolute path; `None` for a file to remove.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    root: PathBuf,
    files: BTreeMap<PathBuf, Option<Vec<u8>>>,
}

/// One file that differs.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    /// Relative to the project's root.
    pub(super) path: PathBuf,
    pub(super) action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    Create,
    Update,
    Remove,
}

impl Action {
    pub(super) fn word(self, done: bool) -> &'static str {
        match (self, done) {
            (Self::Create, true) => "created",
            (Self::Update, true) => "updated",
            (Self::Remove, true) => "removed",
            (Self::Create, false) => "missing",
            (Self::Update, false) => "differs",
            (Self::Remove, false) => "unused",
        }
    }
}

impl Plan {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), files: BTreeMap::new() }
    }

    /// Reads a file; `None` if it does not exist.
    pub(crate) fn bytes(&self, path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
        if let Some(planned) = self.files.get(path) {
            return Ok(planned.clone());
        }
        match fs::read(path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Failure::usage(format!("cannot read {}: {error}", path.display()))),
        }
    }

    /// Reads a JSON file. An unreadable file is an error and is never replaced, because it may hold a user's settings.
    pub(crate) fn json<T: DeserializeOwned>(&self, path: &Path) -> anyhow::Result<Option<T>> {
        let Some(bytes) = self.bytes(path)? else { return Ok(None) };
        json::parse(&bytes, path).map_err(|error| Failure::usage(format!("{error}; correct the file, or delete it")))
    }

    /// The configuration in the file of a stream, a bucket or a consumer.
    pub(crate) fn config(&self, path: &Path) -> anyhow::Result<Option<Config>> {
        self.json(path)?.map(|file| config::of_file(file, path)).transpose()
    }

    /// Lists the JSON files under a folder, sorted.
    pub(crate) fn files_below(&self, folder: &Path) -> anyhow::Result<BTreeSet<PathBuf>> {
        let mut found: BTreeSet<PathBuf> = self.files.keys().filter(|path| path.starts_with(folder)).cloned().collect();
        if folder.is_dir() {
            for entry in WalkDir::new(folder).follow_links(true) {
                let entry = entry.with_context(|| format!("cannot list {}", folder.display()))?;
                if !entry.file_type().is_dir() {
                    found.insert(entry.into_path());
                }
            }
        }
        let is_json = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "json");
        found.retain(|path| is_json(path) && self.files.get(path).is_none_or(Option::is_some));
        Ok(found)
    }

    /// The project's contracts as they will be.
    pub(super) fn contracts(&self, project: &Project) -> anyhow::Result<ContractFiles> {
        let mut contracts = ContractFiles::read(&project.name, &project.contracts)?;
        for (path, planned) in &self.files {
            let Ok(name) = path.strip_prefix(&project.contracts) else { continue };
            let name = name.to_string_lossy().into_owned();
            contracts.files.remove(&name);
            contracts.files.extend(planned.clone().map(|bytes| (name, bytes)));
        }
        // A hand-written need is new to the catalogue when its subscriber is.
        for name in contracts.catalogue()?.services.into_iter().flat_map(|entry| entry.needs.into_values()) {
            contracts.files.extend(self.bytes(&project.contracts.join(&name))?.map(|bytes| (name, bytes)));
        }
        Ok(contracts)
    }

    /// The schemas and their waivers as they will be, without the catalogue, which may be yet to be generated.
    pub(super) fn schemas(&self, project: &Project) -> anyhow::Result<(ContractFiles, ContractFolder)> {
        let mut files = self.contracts(project)?;
        files.files.retain(|name, _| name.starts_with("schemas/") || name.starts_with("waivers/"));
        let folder = ContractFolder::of(&files)?;
        Ok((files, folder))
    }

    /// Sets a JSON file. One that already has this value keeps its layout.
    pub(crate) fn set_json(&mut self, path: PathBuf, value: &impl Serialize) -> anyhow::Result<()> {
        if self.json::<Value>(&path)? != Some(serde_json::to_value(value)?) {
            self.set(path, pretty(value)?);
        }
        Ok(())
    }

    /// Sets a text file. One that differs only in its byte order mark or line endings, as git may check it out, stays.
    pub(crate) fn set_text(&mut self, path: PathBuf, text: String) -> anyhow::Result<()> {
        if !self.has_text(&path, &text)? {
            self.set(path, text.into_bytes());
        }
        Ok(())
    }

    pub(super) fn has_text(&self, path: &Path, text: &str) -> anyhow::Result<bool> {
        Ok(self.bytes(path)?.is_some_and(|bytes| clean(&bytes) == text))
    }

    /// Refuses a file that `sync` is to generate, if it exists without [`GENERATED`] in its first line: a user wrote it.
    pub(super) fn check_generated(&self, path: &Path) -> anyhow::Result<()> {
        let text = clean(&self.bytes(path)?.unwrap_or_default());
        if text.trim_start().lines().next().is_none_or(|first| first.contains(GENERATED)) {
            return Ok(());
        }
        let path = path.display();
        Err(Failure::usage(format!("{path} was not written by `meshctl sync`, which would replace it: move it away")))
    }

    /// A service's `subscribers.toml`.
    pub(super) fn subscribers(&self, path: &Path, service: &str) -> anyhow::Result<Subscribers> {
        match self.files.get(path) {
            Some(Some(bytes)) => Subscribers::parse(bytes, &path.to_string_lossy(), service),
            _ => Subscribers::read(path, service),
        }
    }

    pub(crate) fn set(&mut self, path: PathBuf, bytes: Vec<u8>) {
        self.files.insert(path, Some(bytes));
    }

    pub(crate) fn remove(&mut self, path: PathBuf) {
        self.files.insert(path, None);
    }

    pub(super) fn changes(&self) -> Vec<Change> {
        let change = |(path, planned): (&PathBuf, &Option<Vec<u8>>)| {
            let action = match (fs::read(path).ok(), planned) {
                (now, planned) if now == *planned => return None,
                (None, _) => Action::Create,
                (_, None) => Action::Remove,
                _ => Action::Update,
            };
            Some(Change { path: path.strip_prefix(&self.root).unwrap_or(path).to_owned(), action })
        };
        self.files.iter().filter_map(change).collect()
    }

    pub(crate) fn write(&self) -> anyhow::Result<()> {
        for change in self.changes() {
            let path = self.root.join(&change.path);
            let written = match self.files.get(&path).and_then(Option::as_ref) {
                Some(bytes) => path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(&path, bytes)),
                None => fs::remove_file(&path).map(|()| self.remove_empty_folders(&path)),
            };
            written.with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }

    /// Removes the folders that a removed file leaves empty: an empty `catalogue/` would be an error.
    fn remove_empty_folders(&self, file: &Path) {
        for folder in file.ancestors().skip(1).take_while(|folder| *folder != self.root) {
            if fs::remove_dir(folder).is_err() {
                break;
            }
        }
    }
}

/// Serialises a value in the format of the generated JSON files.
pub(super) fn pretty(value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut bytes = serde_json::to_vec_pretty(value)?;
    bytes.push(b'\n');
    Ok(bytes)
}
