//! The files of a contracts folder in memory, whether they come from a disk, from a running mesh or from this program.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use cli_base::json;
use cli_base::outcome::Failure;
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::catalogue::{Catalogue, FLOWS, ROLES};

/// The file that lists the fields with personal data.
pub const PERSONAL: &str = "personal.json";
/// The file that lists the retired versions of events.
pub const RETIRED: &str = "retired.json";
/// The folder, among a project's contracts, that has a contracts folder for each pulled service.
pub const PULLED: &str = "pulled";
/// The limit of one file. A service's chart installs a quarter of that in all.
const FILE_MIB_MAX: u64 = 4;
/// Begins the `path` of contracts that were read from a mesh.
const INSTALLED_BY: &str = "(installed by ";

/// The `path` of the contracts that an owner has installed.
pub fn installed_by(owner: &str) -> PathBuf {
    format!("{INSTALLED_BY}{owner})").into()
}

/// Whether this is the `path` of contracts that were read from a mesh, or may have been pulled from one.
pub(super) fn is_installed(path: &Path) -> bool {
    path.to_string_lossy().starts_with(INSTALLED_BY) || path.parent().is_some_and(|parent| parent.ends_with(PULLED))
}

/// Reads a file of contracts, which may be another team's.
pub(super) fn read_limited(path: &Path) -> anyhow::Result<Vec<u8>> {
    if path.metadata().is_ok_and(|file| file.len() > FILE_MIB_MAX << 20) {
        let path = path.display();
        return Err(Failure::usage(format!("{path} is too large: a file of contracts may have {FILE_MIB_MAX} MiB")));
    }
    json::read_bytes(path)
}

/// One project's contracts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContractFiles {
    /// The project.
    pub name: String,
    /// The title of its AsyncAPI document.
    pub title: String,
    /// The folder, or a label for messages when the files are not on disk.
    pub path: PathBuf,
    /// Contents by path below the folder.
    pub files: BTreeMap<String, Vec<u8>>,
}

/// `personal.json`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Personal {
    /// The names of the fields that hold personal data.
    pub fields: Vec<String>,
}

impl ContractFiles {
    /// Reads a folder or a bundle that the user named, and fails unless it holds contracts.
    pub fn named(folder: &Path) -> anyhow::Result<Self> {
        if folder.is_file() {
            return Self::of_bundle("events", folder);
        }
        if !folder.join("schemas").is_dir() && !folder.join("catalogue").is_dir() {
            return Err(Failure::usage(format!("{} has neither schemas nor a catalogue", folder.display())));
        }
        Self::read("events", folder)
    }

    /// Reads a project's contracts, which may not exist yet.
    pub fn read(name: &str, folder: &Path) -> anyhow::Result<Self> {
        json::refuse_misnamed(folder, &["catalogue", "schemas", "waivers", FLOWS, PERSONAL])?;
        // Only the title is needed, so a broken file is left for `meshctl check` to report.
        let file = folder.join("asyncapi.json");
        let asyncapi: Value = read_limited(&file).and_then(|bytes| json::parse(&bytes, &file)).unwrap_or_default();
        let title = asyncapi["info"]["title"].as_str().unwrap_or(name).to_owned();
        let mut read = Self { name: name.to_owned(), title, path: folder.to_owned(), files: BTreeMap::new() };
        for (part, extension) in [("catalogue", "json"), ("schemas", "json"), ("waivers", "md")] {
            read.add_below(&folder.join(part), extension)?;
        }
        for file in [FLOWS, PERSONAL, ROLES, RETIRED].into_iter().filter(|file| folder.join(file).is_file()) {
            read.add(file)?;
        }
        for need in read.catalogue()?.services.iter().flat_map(|entry| entry.needs.values()) {
            // `meshctl contracts` reports a missing file.
            if folder.join(need).is_file() {
                read.add(need)?;
            }
        }
        Ok(read)
    }

    fn add(&mut self, name: &str) -> anyhow::Result<()> {
        self.files.insert(name.to_owned(), read_limited(&self.path.join(name))?);
        Ok(())
    }

    fn add_below(&mut self, folder: &Path, extension: &str) -> anyhow::Result<()> {
        if !folder.is_dir() {
            return Ok(());
        }
        for path in json::entries(folder)? {
            if path.is_dir() {
                self.add_below(&path, extension)?;
            } else if path.extension().is_some_and(|found| found == extension) {
                let name = path.strip_prefix(&self.path)?.to_string_lossy().into_owned();
                self.add(&name)?;
            }
        }
        Ok(())
    }

    /// The files below a folder, by their path below it.
    pub fn below<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        let files = self.files.iter();
        files.filter_map(move |(name, bytes)| Some((name.strip_prefix(folder)?.strip_prefix('/')?, bytes.as_slice())))
    }

    /// Prefixes `problem` with the line of a file at which a JSON Pointer is.
    pub fn at(&self, name: &str, pointer: &str, problem: &str) -> String {
        format!("line {}: {problem}", self.files.get(name).map_or(1, |bytes| json::line_of(bytes, pointer)))
    }

    /// A file as JSON, if it is there.
    pub(crate) fn json<T: DeserializeOwned>(&self, name: &str) -> anyhow::Result<Option<T>> {
        self.files.get(name).map(|bytes| json::parse(bytes, &self.path.join(name))).transpose()
    }

    /// A schema, if it is there. The several ways to write an optional field are normalized, so that rules see only one.
    pub fn schema(&self, name: &str) -> anyhow::Result<Option<Value>> {
        let mut schema = self.json(name)?;
        schema.iter_mut().for_each(sagamesh_contracts::contract::never_null);
        Ok(schema)
    }

    /// Each entry of the catalogue, with the name of its file.
    pub(super) fn entries(&self) -> anyhow::Result<Vec<(String, ServiceEntry)>> {
        let mut entries = Vec::new();
        for (name, bytes) in self.below("catalogue").filter(|(name, _)| *name != FLOWS && !name.contains('/')) {
            let file = format!("catalogue/{name}");
            let entry = json::parse(bytes, &self.path.join(&file))?;
            entries.push((file, entry));
        }
        Ok(entries)
    }

    /// The versions that `meshctl retire event` has retired, as `<domain>.<event>.v<major>`.
    pub fn retired(&self) -> anyhow::Result<BTreeSet<String>> {
        Ok(self.json(RETIRED)?.unwrap_or_default())
    }

    /// Services and flows. As for [`Catalogue::read`], `flows.json` may stand in `catalogue/` or beside it.
    pub fn catalogue(&self) -> anyhow::Result<Catalogue> {
        let services = self.entries()?.into_iter().map(|(_, entry)| entry).collect();
        let flows = match self.json(&format!("catalogue/{FLOWS}"))? {
            Some(flows) => flows,
            None => self.json(FLOWS)?.unwrap_or_default(),
        };
        Ok(Catalogue { services, flows })
    }

    /// The marks of events and the routes of actions. Contracts that an earlier release has written have none.
    pub fn roles(&self) -> anyhow::Result<Roles> {
        Ok(self.json(ROLES)?.unwrap_or_default())
    }

    /// The names of the fields that hold personal data.
    pub fn personal_fields(&self) -> anyhow::Result<Vec<String>> {
        Ok(self.json::<Personal>(PERSONAL)?.map(|personal| personal.fields).unwrap_or_default())
    }
}
