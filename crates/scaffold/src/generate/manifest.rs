//! Generates a new project's `Cargo.toml`. Versions, features and the profiles are copied from the mesh, so that a project
//! builds with the dependencies that the mesh was tested with.

use std::path::{Path, PathBuf};

use cli_base::outcome::Failure;
use project::source::{self, Source};
use toml_edit::{DocumentMut, Item};

use super::{fill, template};

const OURS: &str = include_str!("../../embedded/workspace.toml");
/// The mesh's lock file. Cargo keeps its versions, and drops the packages that the project does not use.
pub(super) const LOCK: &str = include_str!("../../embedded/workspace.lock");

/// The packages that a project depends on.
const PACKAGES: [&str; 3] = ["sagamesh-contracts", "sagamesh", "sagamesh-testkit"];
const THIRD_PARTY: [&str; 9] =
    ["anyhow", "axum", "schemars", "serde", "serde_json", "sqlx", "tokio", "tracing", "uuid"];
/// Packages whose profile a project does not get. It may not depend on the allocator, and Cargo warns about a profile for an absent
/// package. The other is optimised only for our simulations.
const NOT_COPIED: [&str; 2] = ["libmimalloc-sys", "sagamesh-ordering"];

/// Whether this crate was compiled from a registry's package; see `build.rs`.
const IS_PUBLISHED: bool = option_env!("SAGAMESH_PUBLISHED").is_some();

/// Where a project gets the mesh's crates.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Folder(PathBuf),
    Git { url: String, revision: Option<String> },
    Registry,
}

impl Origin {
    /// The source given by `--mesh`, or else the one that this program was installed from.
    pub(super) fn choose(chosen: Option<&str>) -> anyhow::Result<Self> {
        let Some(chosen) = chosen else {
            if IS_PUBLISHED {
                return Ok(Self::Registry);
            }
            return Ok(match source::installed()? {
                Source::Git { url, revision } => Self::Git { url, revision: Some(revision) },
                Source::Archive(folder) | Source::Checkout(folder) => Self::Folder(folder),
            });
        };
        if chosen.contains("://") {
            let (url, revision) =
                chosen.rsplit_once('#').map_or((chosen, None), |(url, revision)| (url, Some(revision)));
            return Ok(Self::Git { url: url.to_owned(), revision: revision.map(str::to_owned) });
        }
        let folder = Path::new(chosen).canonicalize().ok();
        let folder = folder.filter(|folder| folder.join("crates/mesh/Cargo.toml").is_file());
        folder.map(Self::Folder).ok_or_else(|| {
            Failure::usage(format!(
                "--mesh {chosen} has no crates/mesh: name a checkout of Sagamesh, or a git URL with its scheme, such as \
                 ssh://git@example.org/mesh.git#REVISION"
            ))
        })
    }

    /// The keys of a dependency that say where the package `name` comes from.
    pub(super) fn place(&self, name: &str) -> Vec<(&'static str, String)> {
        match self {
            Self::Folder(folder) => {
                let own = if name == "sagamesh" { "mesh" } else { name.trim_start_matches("sagamesh-") };
                vec![("path", folder.join("crates").join(own).display().to_string())]
            }
            Self::Git { url, revision: None } => vec![("git", url.clone())],
            Self::Git { url, revision: Some(revision) } => vec![("git", url.clone()), ("rev", revision.clone())],
            Self::Registry => vec![("version", env!("CARGO_PKG_VERSION").to_owned())],
        }
    }

    pub(super) fn dependency(&self, name: &str) -> String {
        let keys = self.place(name).into_iter().map(|(key, value)| format!("{key} = {}", toml::Value::from(value)));
        let place = Vec::from_iter(keys).join(", ");
        let features = if name == "sagamesh-contracts" { "" } else { ", default-features = false" };
        format!("{name} = {{ {place}{features} }}")
    }
}

/// The line with which the mesh itself depends on a third party's crate.
pub(super) fn third_party(name: &str) -> Option<String> {
    // Cargo has parsed this text to build the program.
    let ours: DocumentMut = OURS.parse().unwrap_or_default();
    Some(format!("{name} = {}", ours["workspace"]["dependencies"].get(name)?.as_value()?.clone().decorated("", "")))
}

/// The `[profile]` tables of a new project.
pub(super) fn profiles() -> String {
    let mut ours: DocumentMut = OURS.parse().unwrap_or_default();
    for package in NOT_COPIED {
        ours["profile"]["dev"]["package"][package] = Item::None;
    }
    // The comment above the profiles is for our maintainers.
    if let Some(dev) = ours["profile"]["dev"].as_table_mut() {
        dev.decor_mut().clear();
    }
    ours.retain(|table, _| table == "profile");
    ours.to_string().trim().to_owned()
}

pub(super) fn of(project: &str, origin: &Origin) -> String {
    let dependencies: Vec<String> = THIRD_PARTY.into_iter().filter_map(third_party).collect();
    let mesh = PACKAGES.map(|name| origin.dependency(name)).join("\n");
    fill(
        template!("project/Cargo.toml.in"),
        &[("project", project), ("dependencies", &dependencies.join("\n")), ("profile", &profiles()), ("mesh", &mesh)],
    )
}
