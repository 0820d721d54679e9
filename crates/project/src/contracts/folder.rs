//! Reads a contracts folder in the layout that `events/README.md` describes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use cli_base::outcome::Failure;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::files::{ContractFiles, is_installed};
use crate::catalogue::Catalogue;

/// The file with the hashes of everything that was released.
const LOCK: &str = "lock.json";

/// The contents of a contracts folder.
#[derive(Debug, Clone)]
pub struct ContractFolder {
    /// Its path.
    pub path: PathBuf,
    /// Every revision of every schema.
    pub schemas: Vec<SchemaFile>,
    /// Every sample body.
    pub samples: Vec<SampleFile>,
    /// Publishers and subscribers; empty when the folder has only schemas.
    pub catalogue: Catalogue,
    /// The fields that each service reads of an event: service, event type, schema.
    pub needs: Vec<(String, String, Value)>,
    /// Files below `schemas` that do not fit the layout.
    pub strays: Vec<String>,
    /// Each file's hash, by path below `schemas`.
    pub hashes: BTreeMap<String, String>,
    /// Each file's hash when it was released.
    pub locked: BTreeMap<String, String>,
}

/// One revision of a schema.
#[derive(Debug, Clone)]
pub struct SchemaFile {
    /// `<domain>.<event>`.
    pub event: String,
    /// The major version.
    pub major: u16,
    /// The revision, which counts additive changes.
    pub revision: u16,
    /// Path below `schemas`.
    pub name: String,
    /// The schema, in which an optional field is not nullable.
    pub schema: Value,
}

impl SchemaFile {
    /// `<domain>.<event>.v<major>`.
    pub fn type_name(&self) -> String {
        format!("{}.v{}", self.event, self.major)
    }
}

/// One body as a publisher sends it.
#[derive(Debug, Clone)]
pub struct SampleFile {
    /// `<domain>.<event>`.
    pub event: String,
    /// The major version.
    pub major: u16,
    /// Path below `schemas`.
    pub name: String,
    /// The bytes.
    pub body: Vec<u8>,
}

/// A parsed path below `schemas`.
#[derive(Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// `<domain>.<event>/v<major>/r<revision>.schema.json`
    Schema(&'a str, u16, u16),
    /// `<domain>.<event>/v<major>/samples/<name>.json`
    Sample(&'a str, u16),
}

impl ContractFolder {
    /// Reads a folder.
    ///
    /// # Errors
    /// A usage error when it is not there, or a file in it is not JSON.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        Self::of(&ContractFiles::named(path)?)
    }

    /// Parses the files of a folder that are already in memory.
    pub fn of(files: &ContractFiles) -> anyhow::Result<Self> {
        let catalogue = files.catalogue()?;
        let mut folder = Self {
            path: files.path.clone(),
            schemas: Vec::new(),
            samples: Vec::new(),
            needs: needs(files, &catalogue)?,
            catalogue,
            strays: Vec::new(),
            hashes: BTreeMap::new(),
            locked: files.json(&format!("schemas/{LOCK}"))?.unwrap_or_default(),
        };
        for (name, bytes) in files.below("schemas").filter(|(name, _)| *name != LOCK) {
            folder.take(files, name, bytes)?;
        }
        folder.schemas.sort_by(|a, b| (&a.event, a.major, a.revision).cmp(&(&b.event, b.major, b.revision)));
        Ok(folder)
    }

    fn take(&mut self, files: &ContractFiles, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let body = envelope::text::plain(bytes);
        // Adding a byte order mark or changing line endings does not count as editing a released file.
        let windows = hash(clean(bytes).replace('\n', "\r\n").as_bytes());
        let as_released = self.locked.get(name).filter(|locked| **locked == hash(bytes) || **locked == windows);
        self.hashes.insert(name.to_owned(), as_released.cloned().unwrap_or_else(|| hash(clean(bytes).as_bytes())));
        match place(name) {
            Some(Place::Schema(event, major, revision)) => {
                let event = event.to_owned();
                let schema = read_schema(files, &format!("schemas/{name}"))?;
                self.schemas.push(SchemaFile { event, major, revision, name: name.to_owned(), schema });
            }
            Some(Place::Sample(event, major)) => {
                self.samples.push(SampleFile { event: event.to_owned(), major, name: name.to_owned(), body });
            }
            None => self.strays.push(name.to_owned()),
        }
        Ok(())
    }

    /// Whether it was installed without the schemas and needs that its catalogue names, as by an earlier release's Helm values.
    pub fn is_unchecked(&self) -> bool {
        let names_some =
            self.catalogue.services.iter().any(|entry| !entry.events.is_empty() || !entry.needs.is_empty());
        is_installed(&self.path) && names_some && self.schemas.is_empty() && self.needs.is_empty()
    }

    /// Each event and major version, once.
    pub fn events(&self) -> BTreeSet<(&str, u16)> {
        self.schemas.iter().map(|schema| (schema.event.as_str(), schema.major)).collect()
    }

    /// All revisions of one major version, oldest first.
    pub fn revisions(&self, event: &str, major: u16) -> Vec<&SchemaFile> {
        self.schemas.iter().filter(|schema| schema.event == event && schema.major == major).collect()
    }

    /// The newest revision of one major version.
    pub fn newest(&self, event: &str, major: u16) -> Option<&SchemaFile> {
        self.revisions(event, major).pop()
    }

    /// Adds new files to the lock file, and returns their names.
    ///
    /// # Errors
    /// When the lock file cannot be written.
    pub fn enter_new_files(&self) -> anyhow::Result<Vec<String>> {
        let mut locked = self.locked.clone();
        let mut entered = Vec::new();
        for (name, hash) in &self.hashes {
            if !locked.contains_key(name) {
                locked.insert(name.clone(), hash.clone());
                entered.push(name.clone());
            }
        }
        let text = format!("{}\n", serde_json::to_string_pretty(&locked)?);
        fs::write(self.path.join("schemas").join(LOCK), text)?;
        Ok(entered)
    }
}

/// Parses a path below `schemas`.
pub fn place(name: &str) -> Option<Place<'_>> {
    let mut parts = name.split('/');
    let event = parts.next()?;
    let major = number(parts.next()?, "v", "")?;
    event.split_once('.').filter(|(domain, event)| envelope::is_token(domain) && envelope::is_token(event))?;
    match (parts.next()?, parts.next(), parts.next()) {
        ("samples", Some(sample), None) if sample.ends_with(".json") => Some(Place::Sample(event, major)),
        (schema, None, None) => Some(Place::Schema(event, major, number(schema, "r", ".schema.json")?)),
        _ => None,
    }
}

fn number(text: &str, before: &str, after: &str) -> Option<u16> {
    let digits = text.strip_prefix(before)?.strip_suffix(after)?;
    digits.parse().ok().filter(|number: &u16| *number > 0 && *digits == number.to_string())
}

/// A file's text without a byte order mark and with Unix line endings, which is the form that gets locked.
pub fn clean(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&envelope::text::plain(bytes)).replace("\r\n", "\n")
}

/// A file's hash, as recorded in the lock file.
pub fn hash(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

fn needs(files: &ContractFiles, catalogue: &Catalogue) -> anyhow::Result<Vec<(String, String, Value)>> {
    let mut needs = Vec::new();
    for entry in &catalogue.services {
        for (event_type, file) in &entry.needs {
            // The Helm values of earlier releases name these files, and do not have them.
            if files.files.contains_key(file) || !is_installed(&files.path) {
                needs.push((entry.service.clone(), event_type.clone(), read_schema(files, file)?));
            }
        }
    }
    Ok(needs)
}

fn read_schema(files: &ContractFiles, name: &str) -> anyhow::Result<Value> {
    let missing = || Failure::usage(format!("there is no file {}", files.path.join(name).display()));
    files.schema(name)?.ok_or_else(missing)
}
