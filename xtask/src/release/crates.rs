//! Copies the packages of a release into a workspace in which each is self-contained, and packages them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::manifests::{Manifests, registry_name};
use super::{VERSION, file_names};
use crate::tree::{self, with_folder};

/// The files and folders outside a package that it compiles in. Its crate gets a copy of them.
const EMBEDDED: [(&str, &[&str]); 7] = [
    ("crates/mesh", &["migrations/mesh"]),
    (
        "crates/authoring",
        &[
            "Cargo.lock",
            "Cargo.toml",
            "LICENSE",
            "libraries/python/README.md",
            "libraries/python/pyproject.toml",
            "libraries/python/src",
            "libraries/typescript/README.md",
            "libraries/typescript/package-lock.json",
            "libraries/typescript/package.json",
            "libraries/typescript/src",
            "libraries/typescript/tsconfig.build.json",
            "libraries/typescript/tsconfig.json",
            "rustfmt.toml",
        ],
    ),
    (
        "crates/project",
        &[
            "events/catalogue",
            "events/flows.json",
            "events/needs",
            "events/personal.json",
            "events/roles.json",
            "events/schemas",
            "mesh.toml",
            "nats",
        ],
    ),
    ("crates/observer", &["migrations/observer"]),
    ("services/inventory", &["migrations/inventory"]),
    ("services/orders", &["migrations/orders"]),
    ("services/payments", &["migrations/payments"]),
];

/// Writes the workspace, from the files that git tracks.
pub(super) fn stage(workspace: &Path) -> anyhow::Result<()> {
    let (manifests, tracked) = (Manifests::renamed()?, tree::tracked()?);
    for (folder, manifest) in &manifests.members {
        let package = workspace.join(folder);
        copy_package(&tracked, folder, &package)?;
        copy("LICENSE", package.join("LICENSE"))?;
        fs::write(package.join("Cargo.toml"), toml::to_string(manifest)?)?;
        let description = manifest["package"]["description"].as_str().unwrap_or_default();
        let readme =
            format!(include_str!("crates/README.md.in"), registry_name(folder), description, version = VERSION);
        fs::write(package.join("README.md"), readme)?;
    }
    let script = include_str!("crates/publish.sh.in").replace("{{crates}}", &manifests.publishing_order().join(" "));
    fs::write(workspace.join("publish.sh"), script)?;
    copy("Cargo.lock", workspace.join("Cargo.lock"))?;
    Ok(fs::write(workspace.join("Cargo.toml"), toml::to_string(&manifests.workspace)?)?)
}

/// Returns the `.crate` files of a staged workspace. Nothing is compiled here: `cargo xtask try-release` does that.
pub(super) fn package(workspace: &Path, target: &Path) -> anyhow::Result<Vec<PathBuf>> {
    tree::run(&mut tree::cargo(&["fetch", "--locked"]))?;
    let mut cargo = tree::cargo(&["package", "--workspace", "--offline", "--no-verify"]);
    tree::output(cargo.env("CARGO_TARGET_DIR", target).env("CARGO_BUILD_BUILD_DIR", target).current_dir(workspace))?;
    let out = target.join("package");
    Ok(file_names(&out)?.iter().filter(|name| name.ends_with(".crate")).map(|name| out.join(name)).collect())
}

fn copy_package(tracked: &[String], folder: &str, package: &Path) -> anyhow::Result<()> {
    let embedded = EMBEDDED.iter().find(|(owner, _)| *owner == folder).map_or(&[][..], |(_, paths)| paths);
    for path in tracked {
        if embedded.iter().any(|outside| Path::new(path).starts_with(outside)) {
            copy(path, package.join(embedded_path(path)))?;
        }
        let Some(file) = path.strip_prefix(&format!("{folder}/")) else { continue };
        let is_template = file.starts_with("templates/");
        if !is_template && (tree::is_test(file) || file.starts_with("benches/")) {
            continue;
        }
        copy(path, package.join(file))?;
        if !is_template && (file.ends_with(".rs") || file == "sqlx.toml") {
            // These packages are two folders deep, so the last two steps up lead from the package to the repository's root.
            let redirect =
                |code: String, outside: &&str| code.replace(&format!("../../{outside}"), &embedded_path(outside));
            fs::write(package.join(file), embedded.iter().fold(fs::read_to_string(package.join(file))?, redirect))?;
        }
    }
    Ok(())
}

/// The path of an embedded file in its crate. Cargo's own files get another name, or it would take their folder for a package.
fn embedded_path(path: &str) -> String {
    format!("embedded/{path}{}", if path.starts_with("Cargo.") { ".in" } else { "" })
}

fn copy(path: &str, to: PathBuf) -> anyhow::Result<()> {
    fs::copy(tree::root().join(path), with_folder(to)?).map(drop).with_context(|| format!("cannot copy {path}"))
}

#[cfg(test)]
mod tests;
