//! `init`: creates a new project, or makes one of an existing application.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use project::Project;
use project::language::Language;
use sagamesh_contracts::description::ServiceDescription;

use super::application::{Application, Options};
use super::changes::{Changes, refuse_existing};
use super::library::{self, Package};
use super::manifest::Origin;
use super::name::{Name, project_name};
use super::service::{self, LanguageFlag, NewService};
use super::{fill, sync_blocking, template, workspace};
use crate::sync::SyncFiles;

/// The folders that `sync` writes.
const GENERATED: [&str; 3] = ["contracts", "nats", "helm/values"];

/// The services of the example.
const EXAMPLE: [&str; 3] = ["flights", "hotels", "trips"];

/// Files that are copied from `templates/travel/` as they are.
macro_rules! travel {
    ($($path:literal),* $(,)?) => { [$(($path, template!(concat!("travel/", $path)))),*] };
}

/// The arguments of `init`.
#[derive(Debug, Clone, Args)]
pub struct Init {
    /// The folder, which also names the project
    ///
    /// If it has an application already, `init` adds only mesh.toml, the library and one file for the service. It installs the
    /// library with the package manager that your lock file names, runs what it has written, and prints what is left to do. It
    /// knows an application by its Cargo.toml, package.json, or a Python manifest such as pyproject.toml.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// The language of its services. Any but Rust needs no Cargo [default: that of the existing application, or else rust]
    #[arg(long, value_enum)]
    language: Option<LanguageFlag>,
    /// Sagamesh's libraries: a checkout, a git URL with an optional #REVISION, or for TypeScript and Python a folder with a
    /// release's packages [default: what this program was installed from]
    ///
    /// By default a Rust project depends on the URL and commit of `cargo install --git`, on the `sagamesh` crates of this version
    /// if this program came from a registry, or by path on the archive's share/sagamesh/source or on the checkout that built it.
    /// Failing those, it uses the checkout around the working directory. Other machines and the generated Dockerfile need git or a
    /// registry. If this program came from npm or pip, a Rust project needs this flag.
    ///
    /// A project in TypeScript or Python gets its library as one file in vendor/, a package for npm or a wheel. A release has both
    /// ready. Any other meshctl makes the same file itself, and for that installs the TypeScript compiler with npm, once.
    #[arg(long, value_name = "PATH_OR_GIT_URL")]
    mesh: Option<String>,
    /// Start with one service of this name instead of the example; for an existing application, name its service
    #[arg(long, value_name = "NAME", value_parser = service::parse_name)]
    service: Option<Name>,
    /// Create that service without a database
    #[arg(long, requires = "service")]
    no_database: bool,
    /// Only write the code, and install nothing; run `meshctl sync` later
    #[arg(long)]
    no_sync: bool,
}

/// Creates a project in the working directory, when `new service` runs outside one.
pub(super) fn around(service: &NewService) -> anyhow::Result<Changes> {
    let here = Path::new(".");
    let NewService { name, mesh, no_database, .. } = service.clone();
    let Some(language) = service.language(None)? else {
        let folder = here.to_owned();
        let language = Some(LanguageFlag::Rust);
        return Init { folder, language, mesh, service: Some(name), no_database, no_sync: false }.changes();
    };
    let (mut changes, _) = empty_project(&here.canonicalize()?)?;
    let project = changes.project()?;
    service.on_library(&mut changes, &project, language).map(|()| changes)
}

/// Adds the files that a project has in any language. Returns its name too.
fn empty_project(root: &Path) -> anyhow::Result<(Changes, String)> {
    let mut changes = Changes::new(root);
    let name = project_name(root)?;
    refuse_existing(GENERATED.map(|generated| root.join(generated)))?;
    changes.create(project::FILE, fill(template!("project/mesh.toml.in"), &[("project", &name)]));
    super::ignored::in_project(&mut changes)?;
    Ok((changes, name))
}

impl Init {
    /// Creates the project. In Rust, nothing is built.
    ///
    /// # Errors
    /// A usage error when a file already exists, or Sagamesh's libraries cannot be found; any error of `sync`.
    pub fn run(self, format: Format) -> anyhow::Result<Outcome> {
        if let Some(application) = Application::in_folder(&self.folder, self.language)? {
            if self.no_database {
                return Err(Failure::usage(
                    "--no-database is for a new project: an application publishes from its database",
                ));
            }
            return application.adopt(Options { service: self.service, mesh: self.mesh, runs: !self.no_sync }, format);
        }
        let mut report = self.changes()?.write()?;
        let project = Project::load(&report.root)?;
        report.synced = match self.language {
            _ if self.no_sync => None,
            None | Some(LanguageFlag::Rust) => Some(SyncFiles::default().with(&project, &self.descriptions()?)?),
            _ => Some(sync_blocking(&project)?),
        };
        format.print(&report)?;
        Ok(Outcome::Yes)
    }

    /// The services' `describe` output, precomputed so that `init` need not build them.
    fn descriptions(&self) -> anyhow::Result<Vec<ServiceDescription>> {
        let Some(name) = &self.service else {
            return serde_json::from_str(template!("travel/described.json")).context("cannot read the example");
        };
        let mut service = ServiceDescription::default();
        service.service = name.snake().to_owned();
        service.database = !self.no_database;
        if self.no_database {
            service.buckets = ["inbox", "dead"].map(|bucket| format!("{bucket}_{}", name.snake())).into();
        }
        Ok(vec![service])
    }

    fn changes(&self) -> anyhow::Result<Changes> {
        let folder = &self.folder;
        let language = self.language.unwrap_or(LanguageFlag::Rust).library(self.no_database)?;
        let (mut changes, project) = empty_project(&folder.canonicalize().or_else(|_| std::path::absolute(folder))?)?;
        let first = self.service.as_ref().map_or("trips", Name::snake);
        let (services, parts, test) = match language {
            None => (self.in_rust(&mut changes, &project, first)?, template!("project/README.parts.in"), "cargo test"),
            Some(language) => (
                self.on_library(&mut changes, &project, first, language)?,
                library::template(language, "new/README.parts.in")?,
                library::test_command(language),
            ),
        };
        changes.edit(project::FILE, |text| Ok(text.to_owned() + &services))?;
        // The parts of the README that depend on the language: the user's files, and a tour of the example.
        let (files, tour) = parts.split_once("\n\n").unwrap_or_default();
        let about = if self.service.is_none() { template!("travel/about.md.in") } else { "" };
        // Kubernetes names cannot contain underscores.
        let namespace = project.replace('_', "-");
        let values = [
            ("about", about),
            ("tour", tour.trim_end()),
            ("files", files),
            ("test", &format!("{test:<17}")),
            ("project", &project),
            ("namespace", &namespace),
        ];
        changes.create("README.md", fill(template!("project/README.md.in"), &values));
        changes.next = self.service.as_ref().map_or_else(|| format!("Next:\n  meshctl demo\n  {test}"), service::next);
        if folder != Path::new(".") {
            changes.next = changes.next.replacen('\n', &format!("\n  cd {}\n", folder.display()), 1);
        }
        Ok(changes)
    }

    /// Adds the code, and returns the services' tables in `mesh.toml`.
    fn in_rust(&self, changes: &mut Changes, project: &str, first: &str) -> anyhow::Result<String> {
        workspace::create(changes, project, first, &Origin::choose(self.mesh.as_deref())?)?;
        let Some(name) = &self.service else {
            example(changes, project);
            return example_tables(|name| Ok(format!("[services.{name}]\n{}", super::CONNECTIONS)));
        };
        service::create(changes, project, name, !self.no_database, &[]);
        Ok(service::table(name, !self.no_database))
    }

    /// Like [`Self::in_rust`], for one package in the project's own folder.
    fn on_library(
        &self,
        changes: &mut Changes,
        project: &str,
        first: &str,
        language: Language,
    ) -> anyhow::Result<String> {
        let package = Package { language, directory: Path::new("") };
        package.create(changes, project, first, self.mesh.as_deref())?;
        let layout = library::Layout::generated(language);
        if self.service.is_some() {
            return package.add_service(changes, first, &layout);
        }
        package.copy(changes, "travel", &[("project", project)]);
        example_tables(|name| package.table(name, &layout))
    }
}

/// The example's part of `mesh.toml`, in which each service's table begins with the result of `table`.
fn example_tables(table: impl Fn(&str) -> anyhow::Result<String>) -> anyhow::Result<String> {
    EXAMPLE.iter().try_fold(template!("travel/mesh.toml.in").to_owned(), |tables, name| {
        Ok(tables.replace(&format!("[services.{name}]\n"), &table(name)?))
    })
}

/// Adds the travel booking example in Rust.
fn example(changes: &mut Changes, project: &str) {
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
    for name in EXAMPLE {
        service::package(changes, project, name, true, &[]);
    }
}
