//! Packages the crates of a release, from a copy of the files that git tracks.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::Value;

use super::file_names;
use crate::{dist, tree};

/// Writes the workspace, and the script that publishes it.
pub(super) fn stage(workspace: &Path) -> anyhow::Result<()> {
    dist::copy_sources(workspace)?;
    let script = include_str!("crates/publish.sh.in").replace("{{crates}}", &publishing_order()?.join(" "));
    Ok(fs::write(workspace.join("publish.sh"), script)?)
}

/// Returns the `.crate` files of a staged workspace. Nothing is compiled here: `cargo xtask try-release` does that.
pub(super) fn package(workspace: &Path, target: &Path) -> anyhow::Result<Vec<PathBuf>> {
    tree::run(&mut tree::cargo(&["fetch", "--locked"]))?;
    let mut cargo = tree::cargo(&["package", "--offline", "--no-verify"]);
    cargo.args(publishing_order()?.iter().flat_map(|name| ["--package", name]));
    tree::output(cargo.env("CARGO_TARGET_DIR", target).env("CARGO_BUILD_BUILD_DIR", target).current_dir(workspace))?;
    let out = target.join("package");
    Ok(file_names(&out)?.iter().filter(|name| name.ends_with(".crate")).map(|name| out.join(name)).collect())
}

/// The names of the published packages, each after those that it depends on.
fn publishing_order() -> anyhow::Result<Vec<String>> {
    let metadata: Value = tree::output(&mut tree::cargo(&["metadata", "--no-deps", "--format-version=1"]))?.parse()?;
    let packages = metadata["packages"].as_array().context("cargo has listed no packages")?;
    let mut order = Vec::new();
    for package in packages.iter().filter(|package| package["publish"].is_null()) {
        add_after_dependencies(package, packages, &mut order);
    }
    Ok(order)
}

fn add_after_dependencies(package: &Value, all: &[Value], order: &mut Vec<String>) {
    let name = package["name"].as_str().unwrap_or_default().to_owned();
    if order.contains(&name) {
        return;
    }
    // Cargo leaves out a dependency of tests that has no version.
    for dependency in package["dependencies"].as_array().into_iter().flatten().filter(|it| it["req"] != "*") {
        if let Some(ours) = all.iter().find(|ours| dependency["path"].is_string() && ours["name"] == dependency["name"])
        {
            add_after_dependencies(ours, all, order);
        }
    }
    order.push(name);
}

#[cfg(test)]
mod tests;
