//! Asks Cargo for the workspace's packages and what they are built from.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;
use serde_json::Value;

use crate::tree;

/// The folders of the workspace's packages, from the root.
pub(super) fn member_folders() -> anyhow::Result<Vec<String>> {
    let metadata = tree::output(&mut tree::cargo(&["metadata", "--format-version", "1", "--no-deps"]))?;
    let metadata = serde_json::from_str(&metadata).context("cargo's metadata cannot be read")?;
    folders(&metadata).context("cargo's metadata has an unexpected format")
}

fn folders(metadata: &Value) -> Option<Vec<String>> {
    let root = metadata["workspace_root"].as_str()?;
    let folder = |package: &Value| {
        let manifest = Path::new(package["manifest_path"].as_str()?);
        Some(manifest.parent()?.strip_prefix(root).ok()?.display().to_string())
    };
    metadata["packages"].as_array()?.iter().map(folder).collect()
}

/// The names of everything in a build of this package alone.
pub(super) fn built_into(package: &str) -> anyhow::Result<BTreeSet<String>> {
    let arguments = ["tree", "--package", package, "--edges", "normal", "--prefix", "none"];
    let lines = tree::output(&mut tree::cargo(&arguments))?;
    Ok(lines.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect())
}
