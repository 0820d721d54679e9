//! Generates the Cargo workspace around a project's Rust services, with an empty crate of events.

use std::path::Path;

use super::changes::Changes;
use super::manifest::{self, Origin};
use super::{fill, ignored, template};

/// `service` is its first.
pub(super) fn create(changes: &mut Changes, project: &str, service: &str, origin: &Origin) -> anyhow::Result<()> {
    let values = [("project", project), ("service", service), ("rust", env!("CARGO_PKG_RUST_VERSION"))];
    let mut manifest = manifest::of(project, origin);
    if changes.has(Path::new("pyproject.toml")) {
        manifest = manifest.replacen("\n\n", "\nexclude = [\"services/__pycache__\"]\n\n", 1);
    }
    // A package in another language may have a Dockerfile of its own.
    let dockerfile = if changes.has(Path::new("Dockerfile")) { "rust.Dockerfile" } else { "Dockerfile" };
    changes.create(dockerfile, fill(template!("project/Dockerfile.in"), &values));
    changes.create("events/Cargo.toml", fill(template!("project/events.Cargo.toml.in"), &values));
    changes.create("events/src/lib.rs", template!("project/events.rs.in"));
    changes.create("Cargo.toml", manifest);
    changes.create("Cargo.lock", manifest::LOCK);
    changes.create("rustfmt.toml", include_str!("../../embedded/rustfmt.toml"));
    changes.create(".cargo/config.toml", template!("project/config.toml.in"));
    ignore(changes)
}

/// Keeps Cargo's output and the secrets out of git and out of images.
pub(super) fn ignore(changes: &mut Changes) -> anyhow::Result<()> {
    ignored::by_git(changes, Path::new(""), "/target/")?;
    ignored::by_docker(changes, Path::new(""), "target")
}
