//! Loads the shop as a project, for `dev` and `demo` in a folder without `mesh.toml`.

use std::path::PathBuf;

use super::host;
use crate::shop;
use crate::source::{self, Source};
use crate::{FILE, Project};

const MESH_TOML: &[u8] = include_bytes!("../../../../mesh.toml");

/// Loads the shop from the checkout that `meshctl` was built in, so that code changes take effect; else the built-in shop.
pub(crate) fn load() -> anyhow::Result<Project> {
    if let Some(checkout) = checkout() {
        return Project::load(&checkout);
    }
    let mut files = shop::files()?;
    files.insert(PathBuf::from(FILE), MESH_TOML.to_vec());
    let mut project = Project::load(&testkit::install::files("shop", &files)?)?;
    host::without_cargo(&mut project.services)?;
    Ok(project)
}

fn checkout() -> Option<PathBuf> {
    let Ok(Source::Checkout(checkout)) = source::installed() else { return None };
    let is_built_there = std::env::current_exe().is_ok_and(|own| own.starts_with(&checkout));
    (is_built_there || !host::is_host()).then_some(checkout)
}
