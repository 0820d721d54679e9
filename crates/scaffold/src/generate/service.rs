//! `new service`: generates a service's package and adds it to `mesh.toml`.

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, ValueEnum};
use cli_base::outcome::Failure;
use project::language::Language;
use project::permissions::{OBSERVER, OPERATOR};
use project::{FILE, Project};

use super::changes::{Changes, refuse_existing};
use super::library::{self, Code, Layout, Package};
use super::lookup::Source;
use super::manifest::Origin;
use super::name::Name;
use super::{CONNECTIONS, fill, source_file, template, workspace};

/// Folders in Cargo's output directory, which cannot be used as binary names.
const RESERVED_BY_CARGO: [&str; 4] = ["build", "deps", "examples", "incremental"];
/// Words that YAML parses as a boolean or null, which a Kubernetes manifest cannot use as an unquoted name or label.
const RESERVED_BY_YAML: [&str; 7] = ["n", "no", "null", "off", "on", "y", "yes"];
/// Dependencies that the generated code does not use yet. They are omitted if the workspace lacks them.
const OPTIONAL: [&str; 2] = ["anyhow", "axum"];

/// The values of `--language`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum LanguageFlag {
    Rust,
    #[value(name = "typescript")]
    TypeScript,
    Python,
}

impl LanguageFlag {
    /// `None` for Rust. Refuses a service without a database in any other language.
    pub(super) fn library(self, no_database: bool) -> anyhow::Result<Option<Language>> {
        match self {
            Self::Rust => Ok(None),
            _ if no_database => Err(Failure::usage("--no-database is for Rust: a sidecar always needs a database")),
            Self::TypeScript => Ok(Some(Language::TypeScript)),
            Self::Python => Ok(Some(Language::Python)),
        }
    }
}

#[derive(Debug, Clone, Args)]
pub(super) struct NewService {
    /// The service's name; also the domain of its events, its NATS user and its durable consumer
    ///
    /// `order-history` and `OrderHistory` both create `order_history`. Within the project, `--service`, `--subscriber`, `--user` and
    /// `--without` take any of these spellings.
    #[arg(value_parser = parse_name)]
    pub(super) name: Name,
    /// Store its state in NATS key-value buckets; such a service cannot publish
    #[arg(long)]
    pub(super) no_database: bool,
    /// For a new package or Cargo workspace: where Sagamesh's libraries are, as for `init`
    #[arg(long, value_name = "PATH_OR_GIT_URL")]
    pub(super) mesh: Option<String>,
    /// The program's language. Any but Rust gets a sidecar, and needs no Cargo [default: the project's]
    ///
    /// A service in the language of the project's own package goes into that package. Any other in TypeScript or Python gets a
    /// package in apps/NAME, with a small flow that `demo` runs, unless you pass `--on`. One in Rust goes into services/NAME, with a
    /// new Cargo workspace if the project has none.
    #[arg(long, value_enum)]
    language: Option<LanguageFlag>,
    /// For TypeScript and Python: the event that its first subscriber consumes
    #[arg(long, value_name = "EVENT")]
    on: Option<String>,
    /// For another project's event: that project's folder, or its contracts folder
    #[arg(long, value_name = "DIR", requires = "on")]
    pub(super) from: Option<PathBuf>,
    /// For another project's event whose contracts are not available: the name of its key field
    #[arg(long, value_name = "FIELD", requires = "on", conflicts_with = "from")]
    key: Option<String>,
}

pub(super) fn parse_name(text: &str) -> Result<Name, String> {
    let name = Name::parse(text)?;
    let reserved_by = match name.snake() {
        OPERATOR => "the NATS user of meshctl",
        _ if name.kebab() == OBSERVER => "the NATS user of the observer",
        "flows" => "the catalogue's flows.json",
        snake if RESERVED_BY_CARGO.contains(&snake) => "Cargo",
        snake if RESERVED_BY_YAML.contains(&snake) => "YAML",
        _ => return Ok(name),
    };
    Err(format!("`{}` is reserved by {reserved_by}: choose another name", name.snake()))
}

impl NewService {
    /// `None` for Rust. Refuses flags that do not go with the language.
    pub(super) fn language(&self, project: Option<&Project>) -> anyhow::Result<Option<Language>> {
        let without_rust = project.filter(|project| !project.root.join("Cargo.toml").is_file());
        let default = match without_rust.and_then(library::root_language) {
            None => LanguageFlag::Rust,
            Some(Language::TypeScript) => LanguageFlag::TypeScript,
            Some(Language::Python) => LanguageFlag::Python,
        };
        match self.language.unwrap_or(default).library(self.no_database)? {
            None if self.on.is_some() => {
                Err(Failure::usage("--on goes with --language; in Rust, use `meshctl new subscriber`"))
            }
            language => Ok(language),
        }
    }

    pub(super) fn changes(&self, project: &Project) -> anyhow::Result<Changes> {
        let name = self.name.snake();
        let language = self.language(Some(project))?;
        if project.service(name).is_ok() {
            return Err(Failure::usage(format!("{FILE} has a service `{name}` already: choose another name")));
        }
        // On Kubernetes, the service `a_deploy` and the deploy user of `a` would both have the Secret `a-deploy-nats`.
        let deploys = |user: &str, service: &str| user.strip_suffix("_deploy") == Some(service);
        if let Some(other) = project.service_names().find(|other| deploys(name, other) || deploys(other, name)) {
            return Err(Failure::usage(format!("`{name}` and `{other}` would share a Secret: choose another name")));
        }
        let catalogue = project.contracts.join("catalogue").join(format!("{name}.json"));
        refuse_existing([project.root.join("services").join(name), catalogue])?;
        let mut changes = Changes::new(&project.root);
        match language {
            Some(language) => self.on_library(&mut changes, project, language)?,
            None => self.in_rust(&mut changes, project)?,
        }
        Ok(changes)
    }

    fn in_rust(&self, changes: &mut Changes, project: &Project) -> anyhow::Result<()> {
        let name = self.name.snake();
        if project.root.join("Cargo.toml").is_file() {
            self.refuse_mesh("Cargo.toml")?;
        } else {
            workspace::create(changes, &project.name, name, &Origin::choose(self.mesh.as_deref())?)?;
        }
        let omitted = check_workspace(changes, project, name)?;
        create(changes, &project.name, &self.name, !self.no_database, &omitted);
        changes.next = next(&self.name);
        add_table(changes, &table(&self.name, !self.no_database))
    }

    /// Adds the service to the project's own package if that has its language. Otherwise it gets a package, with a small flow.
    pub(super) fn on_library(
        &self,
        changes: &mut Changes,
        project: &Project,
        language: Language,
    ) -> anyhow::Result<()> {
        let name = self.name.snake();
        let joins = joins_root(project, language);
        // Cargo takes every folder of `services/` for a package.
        let directory = if joins { PathBuf::new() } else { Path::new("apps").join(name) };
        let package = Package { language, directory: &directory };
        if joins {
            self.refuse_mesh("package")?;
        } else {
            refuse_existing([project.root.join(&directory)])?;
            package.create(changes, &project.name, name, self.mesh.as_deref())?;
        }
        let layout = if joins { Layout::of_root(project, language) } else { Layout::generated(language) };
        let table = package.add_service(changes, name, &layout)?;
        add_table(changes, &table)?;
        changes.next = next(&self.name);
        let source = self.on.clone().map(|on| Source {
            on,
            from: Vec::from_iter(self.from.clone()),
            key: self.key.clone(),
            step: None,
        });
        if joins && source.is_none() {
            return Ok(());
        }
        let project = changes.project()?;
        let code = Code::after(changes, &project, name)?.context("the template has no `describe`")?;
        code.add_notes(changes, source.as_ref())
    }

    fn refuse_mesh(&self, manifest: &str) -> anyhow::Result<()> {
        let refusal = || Failure::usage(format!("this project's {manifest} names Sagamesh already: leave --mesh out"));
        if self.mesh.is_some() { Err(refusal()) } else { Ok(()) }
    }
}

/// Whether a new service can share the package in the project's own folder. An application that `init` has adopted is no such
/// package: it lacks the script that generated services build with.
fn joins_root(project: &Project, language: Language) -> bool {
    let is_generated = project.library_services().any(|it| it.directory == project.root && it.build.is_some());
    is_generated && library::root_language(project) == Some(language)
}

fn add_table(changes: &mut Changes, table: &str) -> anyhow::Result<()> {
    changes.edit(FILE, |text| Ok(format!("{}\n{table}", text.trim_end())))
}

/// Checks that the workspace has the settings that the new package inherits; one not created by `init` may not. Returns the
/// missing optional dependencies.
fn check_workspace(changes: &Changes, project: &Project, service: &str) -> anyhow::Result<Vec<&'static str>> {
    let path = project.root.join("Cargo.toml");
    let manifest: toml::Table = toml::from_str(&source_file::plain(&changes.text(&path)?))?;
    let setting = |name: &str| manifest.get("workspace").and_then(|workspace| workspace.get(name));
    let mut missing = Vec::new();
    let mut omitted = Vec::new();
    let members = setting("members").and_then(toml::Value::as_array).into_iter().flatten();
    let member = format!("services/{service}");
    if !members.filter_map(toml::Value::as_str).any(|listed| listed == "services/*" || listed == member) {
        missing.push(format!("{member:?} in workspace.members"));
    }
    let inherited =
        template!("service/Cargo.toml.in").lines().filter_map(|line| line.strip_suffix(".workspace = true"));
    for name in inherited {
        let table = if ["version", "edition", "publish"].contains(&name) { "package" } else { "dependencies" };
        match setting(table).and_then(|table| table.get(name)) {
            Some(_) => {}
            None if OPTIONAL.contains(&name) => omitted.push(name),
            None => missing.push(format!("workspace.{table}.{name}")),
        }
    }
    if missing.is_empty() {
        return Ok(omitted);
    }
    Err(Failure::usage(format!("nothing was written: first add to {}: {}", path.display(), missing.join(", "))))
}

/// Adds the package files that every service has.
pub(super) fn package(changes: &mut Changes, project: &str, service: &str, database: bool, omitted: &[&str]) {
    // A project's name may begin with a digit, but a package's may not.
    let prefix =
        if project.starts_with(char::is_alphabetic) { project.to_owned() } else { format!("project-{project}") };
    let manifest = fill(template!("service/Cargo.toml.in"), &[("project", &prefix), ("service", service)]);
    let manifest = omitted.iter().fold(manifest, |text, name| text.replace(&format!("{name}.workspace = true\n"), ""));
    changes.create(format!("services/{service}/Cargo.toml"), manifest);
    if database {
        changes.create(format!("services/{service}/build.rs"), template!("service/build.rs.in"));
    }
}

pub(super) fn create(changes: &mut Changes, project: &str, name: &Name, database: bool, omitted: &[&str]) {
    let service = name.snake();
    package(changes, project, service, database, omitted);
    let mut add = |path: &str, template: &str| {
        changes.create(format!("services/{service}/{path}"), fill(template, &[("service", service)]));
    };
    if database {
        add("src/main.rs", template!("service/main.rs.in"));
        add("src/tests.rs", template!("service/tests.rs.in"));
        add("migrations/.gitkeep", "");
    } else {
        add("src/main.rs", template!("service/main_without_database.rs.in"));
    }
}

/// The service's table in `mesh.toml`.
pub(super) fn table(name: &Name, database: bool) -> String {
    format!("\n[services.{}]\n{}", name.snake(), if database { CONNECTIONS } else { "database = false\n" })
}

pub(super) fn next(name: &Name) -> String {
    format!("Next:\n  meshctl new subscriber NAME --service {} --on EVENT", name.snake())
}
