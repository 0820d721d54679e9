//! A contracts folder as one file, which a Helm chart carries without parsing it: a JSON object from each path to its text.

use std::collections::BTreeMap;
use std::path::Path;

use cli_base::json;
use cli_base::outcome::Failure;
use serde_json::Value;

use super::files::{ContractFiles, read_limited};
use super::folder::clean;

impl ContractFiles {
    /// The text of the bundle. It has a line for each file, and does not depend on the checkout's line endings.
    pub fn bundle(&self) -> String {
        let texts: Value = self.files.iter().map(|(name, bytes)| (name.clone(), clean(bytes))).collect();
        format!("{texts:#}\n")
    }

    /// Reads a bundle.
    pub(super) fn of_bundle(name: &str, path: &Path) -> anyhow::Result<Self> {
        let texts: BTreeMap<String, String> = json::parse(&read_limited(path)?, path)?;
        let files = texts.into_iter().map(|(name, text)| (name, text.into_bytes())).collect();
        let read = Self { name: name.to_owned(), title: name.to_owned(), path: path.to_owned(), files };
        if read.services()?.is_empty() {
            return Err(Failure::usage(format!("{} has no catalogue entry: run `meshctl sync`", path.display())));
        }
        Ok(read)
    }
}
