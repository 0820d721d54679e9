//! `init`: creates a new project.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use contracts::description::ServiceDescription;

use super::changes::{Changes, refuse_existing};
use super::manifest::{self, Origin};
use super::name::Name;
use super::service::{self, NewService};
use super::{app, fill, template};
use crate::base::outcome::{Failure, Outcome};
use crate::base::output::Format;
use crate::commands::sync::SyncFiles;
use crate::project::{self, Project};

/// The folders that `sync` writes.
const GENERATED: [&str; 3] = ["contracts", "nats", "helm/values"];

/// Files that are copied from `templates/travel/` as they are.
macro_rules! travel {
    ($($path:literal),* $(,)?) => { [$(($path, template!(concat!("travel/", $path)))),*] };
}

/// The arguments of `init`.
#[derive(Debug, Clone, Args)]
pub struct Init {
    /// The folder, which also names the project
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// The mesh's sources: a checkout, or a git URL with an optional #REVISION [default: what this program was installed from]
    #[arg(long, value_name = "PATH_OR_GIT_URL")]
    mesh: Option<String>,
    /// Start with one service of this name instead of the example
    #[arg(long, value_name = "NAME", value_parser = service::parse_name)]
    service: Option<Name>,
    /// Create that service without a database
    #[arg(long, requires = "service")]
    no_database: bool,
}

/// Creates a project in the working directory, when `new service` runs outside one.
pub(super) fn around(service: &NewService) -> anyhow::Result<Changes> {
    let (here, NewService { name, mesh, no_database, .. }) = (Path::new("."), service.clone());
    let Some(templates) = service.templates()? else {
        return Init { folder: here.to_owned(), mesh, service: Some(name), no_database }.changes(here);
    };
    let root = here.canonicalize()?;
    refuse_existing(GENERATED.map(|generated| root.join(generated)))?;
    let mut changes = Changes::new(&root);
    let table =
        app::create(&mut changes, (&root, &root.join("contracts")), name.snake(), templates, service.consumed(None)?)?;
    changes
        .create(project::FILE, fill(template!("project/mesh.toml.in"), &[("project", &project_name(&root)?)]) + &table);
    if root.join(".gitignore").exists() {
        changes.edit(".gitignore", |text| Ok(format!("{}\n/keys/\n", text.trim_end())))?;
    } else {
        changes.create(".gitignore", "/keys/\n");
    }
    Ok(changes)
}

impl Init {
    /// Creates the project. Nothing is built.
    ///
    /// # Errors
    /// A usage error when a file already exists, or the mesh's sources cannot be found.
    pub fn run(self, format: Format) -> anyhow::Result<Outcome> {
        let mut report = self.changes(&self.folder)?.write()?;
        report.synced = Some(SyncFiles::default().with(&Project::load(&report.root)?, &self.descriptions()?)?);
        format.print(&report)?;
        Ok(Outcome::Yes)
    }

    /// The services' `describe` output, precomputed so that `init` need not build them.
    fn descriptions(&self) -> anyhow::Result<Vec<ServiceDescription>> {
        let Some(name) = &self.service else {
            return serde_json::from_str(template!("travel/described.json")).context("cannot read the example");
        };
        let mut service = ServiceDescription::default();
        (service.service, service.database) = (name.snake().to_owned(), !self.no_database);
        if self.no_database {
            service.buckets = ["inbox", "dead"].map(|bucket| format!("{bucket}_{}", name.snake())).into();
        }
        Ok(vec![service])
    }

    pub(super) fn changes(&self, folder: &Path) -> anyhow::Result<Changes> {
        let root = folder.canonicalize().or_else(|_| std::path::absolute(folder))?;
        let project = project_name(&root)?;
        let origin = Origin::choose(self.mesh.as_deref())?;
        refuse_existing(GENERATED.map(|generated| root.join(generated)))?;
        let mut changes = Changes::new(&root);
        let (about, services) = match &self.service {
            None => example(&mut changes, &project),
            Some(name) => {
                service::create(&mut changes, &project, name, !self.no_database, &[]);
                changes.create("events/src/lib.rs", template!("project/events.rs.in"));
                changes.next = service::next(name);
                ("", service::table(name, !self.no_database))
            }
        };
        if folder != Path::new(".") {
            changes.next = changes.next.replacen('\n', &format!("\n  cd {}\n", folder.display()), 1);
        }
        let first = self.service.as_ref().map_or("trips", Name::snake);
        // Kubernetes names cannot contain underscores.
        let namespace = project.replace('_', "-");
        let values = [
            ("project", &*project),
            ("namespace", &namespace),
            ("service", first),
            ("about", about),
            ("rust", env!("CARGO_PKG_RUST_VERSION")),
        ];
        changes.create(project::FILE, fill(template!("project/mesh.toml.in"), &values) + &services);
        changes.create("README.md", fill(template!("project/README.md.in"), &values));
        changes.create("Dockerfile", fill(template!("project/Dockerfile.in"), &values));
        changes.create("events/Cargo.toml", fill(template!("project/events.Cargo.toml.in"), &values));
        changes.create("Cargo.toml", manifest::of(&project, &origin));
        changes.create("Cargo.lock", manifest::LOCK);
        changes.create("rustfmt.toml", include_str!("../../../../../rustfmt.toml"));
        changes.create(".cargo/config.toml", template!("project/config.toml.in"));
        changes.create(".gitignore", "/target/\n/keys/\n");
        changes.create(".dockerignore", ".git\nkeys\ntarget\n");
        Ok(changes)
    }
}

/// Adds the travel booking example. Returns its parts of the README and of `mesh.toml`.
fn example(changes: &mut Changes, project: &str) -> (&'static str, String) {
    for (path, text) in travel![
        "events/src/lib.rs",
        "flows/sold_out.jsonl",
        "services/flights/migrations/0001_flight.sql",
        "services/flights/src/book_flight.rs",
        "services/flights/src/main.rs",
        "services/flights/src/release_flight.rs",
        "services/flights/src/tests.rs",
        "services/hotels/migrations/0001_stay.sql",
        "services/hotels/src/book_hotel.rs",
        "services/hotels/src/main.rs",
        "services/hotels/src/release_hotel.rs",
        "services/hotels/src/tests.rs",
        "services/trips/src/main.rs",
        "services/trips/src/request_trip.rs",
        "services/trips/src/tests.rs",
        "services/trips/src/trip.rs",
    ] {
        changes.create(path, text);
    }
    changes.create("services/trips/migrations/.gitkeep", "");
    for name in ["flights", "hotels", "trips"] {
        service::package(changes, project, name, true, &[]);
    }
    "Next:\n  meshctl demo\n  cargo test".clone_into(&mut changes.next);
    (template!("travel/about.md.in"), template!("travel/mesh.toml.in").to_owned())
}

/// Derives from the folder's name a project name that is valid as a Cargo package, a Docker image and a Kubernetes namespace.
fn project_name(root: &Path) -> anyhow::Result<String> {
    let folder = root.file_name().unwrap_or_default().to_string_lossy().to_lowercase().replace("__", "-");
    let words = folder.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    let name = words.map(|word| word.trim_matches('_')).filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    if name.starts_with(|first: char| first.is_ascii_lowercase()) && name.len() <= 63 {
        return Ok(name);
    }
    let rule = "choose a folder whose name begins with a letter and has at most 63 characters";
    Err(Failure::usage(format!("{} cannot name a project: {rule}", root.display())))
}
