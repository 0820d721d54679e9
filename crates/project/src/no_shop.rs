//! Replaces `shop` in a build without the feature `shop-files`: there is no fallback project.

use cli_base::outcome::Failure;

use crate::contracts::files::ContractFiles;
use crate::nats::Declaration;
use crate::{FILE, Project};

pub(crate) const IS_BUILT_IN: bool = false;

pub(crate) fn project() -> anyhow::Result<Project> {
    Err(no_project())
}

/// Always a usage error, which says that there is no project.
pub fn contracts() -> anyhow::Result<ContractFiles> {
    Err(no_project())
}

/// Always a usage error, which says that there is no project.
pub fn declaration() -> anyhow::Result<Declaration> {
    Err(no_project())
}

fn no_project() -> anyhow::Error {
    Failure::usage(format!(
        "there is no {FILE} here or above, and this meshctl was built without the shop: name a project with --project, or \
         make one with `meshctl init`"
    ))
}
