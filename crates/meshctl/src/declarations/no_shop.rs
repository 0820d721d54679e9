//! What stands in for the shop in a build without the feature `shop`: there is no last resort.

use serde_json::Value;

use crate::contracts::files::ContractFiles;
use crate::contracts::folder::ContractFolder;
use crate::declaration::Declaration;
use crate::graph::Finding;
use crate::outcome::Failure;
use crate::project::{FILE, Project};

pub(crate) fn project() -> anyhow::Result<Project> {
    Err(no_project())
}

pub(crate) fn contracts() -> anyhow::Result<ContractFiles> {
    Err(no_project())
}

pub(crate) fn declaration() -> anyhow::Result<Declaration> {
    Err(no_project())
}

pub(crate) fn is_source_of_code(_: &ContractFolder) -> bool {
    false
}

pub(crate) fn check_code(_: &ContractFolder) -> anyhow::Result<Vec<Finding>> {
    Ok(Vec::new())
}

pub(crate) fn summary(_: &Value) -> Option<String> {
    None
}

fn no_project() -> anyhow::Error {
    Failure::usage(format!(
        "there is no {FILE} here or above, and this meshctl was built without the shop: name a project with --project, or \
         make one with `meshctl init`"
    ))
}
