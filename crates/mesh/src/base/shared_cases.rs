//! Reads the files of cases that hold the runtime and both libraries to one behaviour.

use std::path::Path;

use serde::de::DeserializeOwned;
use serde_json::Value;

/// The cases of one list in a file of the folder `libraries`.
pub(crate) fn read<Case: DeserializeOwned>(file: &str, list: &str) -> Vec<Case> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../libraries").join(file);
    let mut lists: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    serde_json::from_value(lists[list].take()).unwrap()
}
