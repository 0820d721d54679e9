//! Rewrites manifests for a registry, where names such as `mesh` belong to others.
//!
//! Only the packaged copies are renamed, so git and path dependencies keep working. Libraries, programs and dependency keys
//! keep their names, so the code is the same.

use std::collections::BTreeMap;
use std::fs;

use anyhow::Context;
use toml::{Table, Value, toml};

use super::VERSION;
use crate::tree;

/// The runtime's name in a registry, and the prefix of the other packages.
pub(super) const FAMILY: &str = "sagamesh";
/// Dependencies and features that only let this workspace's builds share compiled code.
const WORKSPACE_ONLY: [&str; 2] = ["shared-features", "workspace"];
/// Features for our own tests and tools. With `prepare-queries`, a build even needs a database.
const UNDOCUMENTED: [&str; 3] = ["broken", "failpoints", "prepare-queries"];

/// The manifests of `meshctl` and of all our packages that it depends on.
pub(super) struct Manifests {
    pub(super) workspace: Table,
    /// Keyed by the package's folder.
    pub(super) members: BTreeMap<String, Table>,
}

impl Manifests {
    pub(super) fn renamed() -> anyhow::Result<Self> {
        let mut root = read(".")?;
        let shared = table(table(&mut root, "workspace")?, "dependencies")?;
        let (mut members, mut pending) = (BTreeMap::new(), vec!["crates/meshctl".to_owned()]);
        while let Some(folder) = pending.pop() {
            let mut manifest = member(&folder)?;
            for (name, dependency) in table(&mut manifest, "dependencies")? {
                let Some(path) = shared.get(name).and_then(|entry| entry.get("path")?.as_str()) else { continue };
                let path = path.to_owned();
                let declared = if dependency.get("path").is_some() { dependency } else { &mut shared[name] };
                // The packages use each other's hidden items, so their versions must be equal.
                let (package, version) = (registry_name(&path), format!("={VERSION}"));
                let declared = declared.as_table_mut().with_context(|| format!("{folder}: `{name}` is no table"))?;
                declared.extend([("package".into(), package.into()), ("version".into(), version.into())]);
                if !members.contains_key(&path) {
                    pending.push(path);
                }
            }
            members.insert(folder, manifest);
        }
        root["workspace"]["members"] = members.keys().cloned().collect::<Vec<_>>().into();
        root["workspace"]["package"]["publish"] = true.into();
        Ok(Self { workspace: root, members })
    }

    /// The registry names of the packages, each after those that it depends on.
    pub(super) fn publishing_order(&self) -> Vec<String> {
        let mut order = Vec::new();
        self.members.values().for_each(|manifest| self.add_after_dependencies(manifest, &mut order));
        order
    }

    fn add_after_dependencies(&self, manifest: &Table, order: &mut Vec<String>) {
        let name = manifest["package"]["name"].as_str().unwrap_or_default().to_owned();
        if order.contains(&name) {
            return;
        }
        let shared = &self.workspace["workspace"]["dependencies"];
        for dependency in manifest["dependencies"].as_table().into_iter().flat_map(Table::keys) {
            if let Some(ours) = shared.get(dependency).and_then(|entry| self.members.get(entry.get("path")?.as_str()?))
            {
                self.add_after_dependencies(ours, order);
            }
        }
        order.push(name);
    }
}

pub(super) fn read(folder: &str) -> anyhow::Result<Table> {
    let text = fs::read_to_string(tree::root().join(folder).join("Cargo.toml"));
    Ok(text.with_context(|| format!("cannot read {folder}/Cargo.toml"))?.parse()?)
}

/// The name in a registry of the package in `folder`.
pub(super) fn registry_name(folder: &str) -> String {
    match folder.strip_prefix("crates/") {
        Some("mesh") => FAMILY.to_owned(),
        Some(name) => format!("{FAMILY}-{name}"),
        None => format!("{FAMILY}-shop-{}", folder.trim_start_matches("services/")),
    }
}

/// A package's manifest under its new name. It has no tests, since they need the whole repository.
fn member(folder: &str) -> anyhow::Result<Table> {
    let mut manifest = read(folder)?;
    manifest.retain(|section, _| !["bench", "dev-dependencies", "test"].contains(&section));
    for section in ["dependencies", "features"] {
        table(&mut manifest, section)?.retain(|name, _| !WORKSPACE_ONLY.contains(&name));
    }
    let features = table(&mut manifest, "features")?.keys();
    let documented: Vec<_> = features.filter(|name| !UNDOCUMENTED.contains(&name.as_str())).cloned().collect();
    let package = table(&mut manifest, "package")?;
    let name = package["name"].as_str().unwrap_or_default().to_owned();
    package["name"] = registry_name(folder).into();
    package.extend(toml! {
        // By default, Cargo leaves out hidden files such as `.sqlx`.
        include = ["**"]
        keywords = ["saga", "outbox", "nats", "postgres", "event-driven"]
        categories = ["asynchronous", "database", "network-programming"]
        // By default, docs.rs leaves out what is behind a feature, and also builds for Windows.
        [metadata.docs.rs]
        features = documented
        targets = ["x86_64-unknown-linux-gnu"]
    });
    let library = name.replace('-', "_");
    table(&mut manifest, "lib")?.extend(toml! {
        name = library
        test = false
        doctest = false
    });
    if tree::root().join(folder).join("src/main.rs").exists() {
        manifest.extend(toml! {
            [[bin]]
            name = name
            path = "src/main.rs"
        });
    }
    Ok(manifest)
}

fn table<'a>(parent: &'a mut Table, key: &str) -> anyhow::Result<&'a mut Table> {
    let value = parent.entry(key).or_insert_with(|| Value::Table(Table::new()));
    value.as_table_mut().with_context(|| format!("`{key}` in a manifest is no table"))
}
