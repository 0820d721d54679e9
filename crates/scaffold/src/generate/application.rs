//! `init` in an existing repository: adds `mesh.toml`, the library and one file for the service, and then runs them.
//!
//! The application keeps its own code and its tools. A tool is used only if the repository's own files name it, as a lock file does.
//! Whatever they leave open becomes a step for the user. No command of the application that could reach its database is run.

mod library;
mod progress;
mod python;
mod rust;
mod typescript;

use std::path::{Path, PathBuf};

use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use project::{FILE, Project};

use super::changes::{Changes, Report};
use super::name::{Name, project_name};
use super::service::{self, LanguageFlag};
use super::source_file::{plain, read};
use super::{fill, template};
use crate::sync::helm;
use progress::Progress;

/// The files that show an application's language. A `package.json` comes last, because it often only builds a front end.
const MANIFESTS: [(LanguageFlag, &[&str]); 3] = [
    (LanguageFlag::Rust, &["Cargo.toml"]),
    (LanguageFlag::Python, &["pyproject.toml", "requirements.txt", "setup.py", "Pipfile", "manage.py"]),
    (LanguageFlag::TypeScript, &["package.json"]),
];

/// The key of a service on a library. The file is not in `generated/`, which an application's own tools may empty or ignore.
const SUBSCRIBERS: &str = "subscribers = \"mesh-subscribers.toml\"\n";

const SET_COMMAND: &str = "Set `command` in mesh.toml to your own server. `init` does not know how you start it.\n\
    It has to listen on MESH_LISTEN, which is HOST:PORT, and to use the database of MESH_DATABASE_URL.";
const SERVES_ALONE: &str = "`command` in mesh.toml serves only the service. If you have a web server, mount the service into it, and name it there.";
const SET_MIGRATE: &str = "If you have tables, set `migrate` in mesh.toml to the command that migrates them. `init` does not know it.\n\
    It has to use the database of MESH_MIGRATION_DATABASE_URL, or else of MESH_DATABASE_URL.";

/// An application that does not use Sagamesh yet.
pub(super) struct Application {
    root: PathBuf,
    language: LanguageFlag,
    /// The text of its manifests, which names its dependencies.
    manifests: String,
}

/// The flags of `init` that apply to an application.
pub(super) struct Options {
    pub(super) service: Option<Name>,
    pub(super) mesh: Option<String>,
    /// Whether to install the library and to run what is written.
    pub(super) runs: bool,
}

impl Application {
    /// The folder's application in `language`, or in any language if none is asked for.
    pub(super) fn in_folder(folder: &Path, language: Option<LanguageFlag>) -> anyhow::Result<Option<Self>> {
        for (found, names) in MANIFESTS.into_iter().filter(|(it, _)| language.is_none_or(|asked| asked == *it)) {
            let files = Vec::from_iter(names.iter().map(|name| folder.join(name)).filter(|file| file.is_file()));
            if !files.is_empty() {
                let texts = files.iter().map(|file| Ok(plain(&read(file)?))).collect::<anyhow::Result<Vec<_>>>()?;
                return Ok(Some(Self { root: folder.canonicalize()?, language: found, manifests: texts.join("\n") }));
            }
        }
        Ok(None)
    }

    /// Writes the files, runs them, and prints the steps that are left. The answer is no if a command has failed.
    pub(super) fn adopt(&self, options: Options, format: Format) -> anyhow::Result<Outcome> {
        let (report, outcome) = self.adopted(options)?;
        format.print(&report)?;
        Ok(outcome)
    }

    fn adopted(&self, Options { service, mesh, runs }: Options) -> anyhow::Result<(Report, Outcome)> {
        if self.has(FILE) {
            return Err(Failure::usage(format!(
                "{} has a {FILE} already: use `meshctl new service`",
                self.root.display()
            )));
        }
        let project = project_name(&self.root)?;
        let unusable =
            |why| Failure::usage(format!("{project} cannot name the service, so pass --service NAME: {why}"));
        let service = service.map_or_else(|| service::parse_name(&project).map_err(unusable), Ok)?;
        let adopt = match self.language {
            LanguageFlag::Rust => rust::adopt,
            LanguageFlag::Python => python::adopt,
            LanguageFlag::TypeScript => typescript::adopt,
        };
        let mut progress = Progress::new(&self.root, runs);
        let mut report = adopt(self, service.snake(), mesh.as_deref(), &mut progress)?;
        let project = Project::load(&self.root)?;
        // A program in Rust cannot describe itself before its `main` is edited.
        if self.language != LanguageFlag::Rust {
            report.synced = progress.sync(&project);
        }
        for folder in [project.contracts, project.nats, self.root.join(helm::FOLDER)] {
            library::name_if_ignored(&self.root, &folder, &mut progress);
        }
        progress.leave("Declare your events and handlers, run `meshctl sync`, and then `meshctl dev`.");
        report.next = progress.to_string();
        Ok((report, progress.outcome()))
    }

    /// Adds `mesh.toml`, whose service has these keys, and writes all files.
    fn write(&self, mut changes: Changes, service: &str, keys: &str) -> anyhow::Result<Report> {
        // `sync` writes to these folders, and removes from them what the code does not declare.
        let taken = ["contracts", "nats"].into_iter().filter(|folder| self.has(folder));
        let elsewhere = String::from_iter(taken.map(|folder| format!("{folder} = \"sagamesh/{folder}\"\n")));
        let head = fill(template!("project/mesh.toml.in"), &[("project", &project_name(&self.root)?)]);
        changes.create(FILE, format!("{head}{elsewhere}\n[services.{service}]\n{keys}"));
        changes.add_lines(".gitignore", "/keys/")?;
        if self.has("Dockerfile") {
            changes.add_lines(".dockerignore", "keys")?;
        }
        changes.write()
    }

    fn has(&self, path: &str) -> bool {
        self.root.join(path).exists()
    }

    /// Whether a manifest has this word, as the name of a dependency.
    fn mentions(&self, package: &str) -> bool {
        let mut words = self.manifests.split(|letter: char| !letter.is_ascii_alphanumeric());
        words.any(|word| word.eq_ignore_ascii_case(package))
    }

    /// The application's folder, and those above it in its repository.
    fn folders_upwards(&self) -> Vec<&Path> {
        let mut folders = Vec::from_iter(self.root.ancestors());
        if let Some(top) = folders.iter().position(|folder| folder.join(".git").exists()) {
            folders.truncate(top + 1);
        }
        folders
    }
}

/// A key of `mesh.toml` whose value is a program with its first arguments, and further ones.
fn command(key: &str, program: &[&str], arguments: &[&str]) -> String {
    format!("{key} = {}\n", toml::Value::from([program, arguments].concat()))
}

#[cfg(test)]
mod tests;
