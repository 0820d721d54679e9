//! `init`: creates a new project.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use contracts::description::ServiceDescription;
use project::Project;
use project::language::Language;

use super::changes::{Changes, refuse_existing};
use super::library::{self, Package};
use super::manifest::Origin;
use super::name::Name;
use super::service::{self, LanguageFlag, NewService};
use super::{fill, template, workspace};
use crate::sync::{self, SyncFiles};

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
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// The language of its services. Any but Rust needs no Cargo
    #[arg(long, value_enum, default_value = "rust")]
    language: LanguageFlag,
    /// Sagamesh's libraries: a checkout, a git URL with an optional #REVISION, or for TypeScript and Python a folder with a
    /// release's packages [default: what this program was installed from]
    ///
    /// By default a Rust project depends on the URL and commit of `cargo install --git`, on the `sagamesh` crates of this version
    /// if this program came from a registry, or by path on the archive's share/event-mesh/source or on the checkout that built it.
    /// Failing those, it uses the checkout around the working directory. Other machines and the generated Dockerfile need git or a
    /// registry. If this program came from npm or pip, a Rust project needs this flag.
    ///
    /// A project in TypeScript or Python gets a copy of its library in vendor/: the packed library that came with the npm package,
    /// the wheel or the archive, and otherwise the source that this program holds.
    #[arg(long, value_name = "PATH_OR_GIT_URL")]
    mesh: Option<String>,
    /// Start with one service of this name instead of the example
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
    let (here, NewService { name, mesh, no_database, .. }) = (Path::new("."), service.clone());
    let Some(language) = service.language(None)? else {
        let (folder, language) = (here.to_owned(), LanguageFlag::Rust);
        return Init { folder, language, mesh, service: Some(name), no_database, no_sync: false }.changes();
    };
    let (mut changes, _) = empty_project(&here.canonicalize()?)?;
    let project = changes.project()?;
    service.on_library(&mut changes, &project, language).map(|()| changes)
}

/// Adds the files that a project has in any language. Returns its name too.
fn empty_project(root: &Path) -> anyhow::Result<(Changes, String)> {
    let (mut changes, name) = (Changes::new(root), project_name(root)?);
    refuse_existing(GENERATED.map(|generated| root.join(generated)))?;
    changes.create(project::FILE, fill(template!("project/mesh.toml.in"), &[("project", &name)]));
    super::ignored::in_project(&mut changes)?;
    Ok((changes, name))
}

/// Installs a package's dependencies and asks its programs. [`Init::run`] is not async, so this has a runtime of its own.
fn sync_blocking(project: &Project) -> anyhow::Result<sync::Report> {
    let sync = || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(SyncFiles::default().of(project))
    };
    let synced =
        std::thread::scope(|scope| scope.spawn(sync).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    synced.with_context(|| {
        format!("the code is written, and not yet declared: run `meshctl sync` in {}", project.root.display())
    })
}

impl Init {
    /// Creates the project. In Rust, nothing is built.
    ///
    /// # Errors
    /// A usage error when a file already exists, or Sagamesh's libraries cannot be found; any error of `sync`.
    pub fn run(self, format: Format) -> anyhow::Result<Outcome> {
        let mut report = self.changes()?.write()?;
        let project = Project::load(&report.root)?;
        report.synced = match self.language {
            _ if self.no_sync => None,
            LanguageFlag::Rust => Some(SyncFiles::default().with(&project, &self.descriptions()?)?),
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
        (service.service, service.database) = (name.snake().to_owned(), !self.no_database);
        if self.no_database {
            service.buckets = ["inbox", "dead"].map(|bucket| format!("{bucket}_{}", name.snake())).into();
        }
        Ok(vec![service])
    }

    fn changes(&self) -> anyhow::Result<Changes> {
        let (folder, language) = (&self.folder, self.language.library(self.no_database)?);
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
        changes.create("explore.json", template!("project/explore.json"));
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
            return Ok(template!("travel/mesh.toml.in").to_owned());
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
        EXAMPLE.iter().try_fold(template!("travel/mesh.toml.in").to_owned(), |tables, name| {
            Ok(tables.replace(&format!("[services.{name}]\n"), &package.table(name, &layout)?))
        })
    }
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
