//! `init` in an existing repository: adds `mesh.toml`, the library and one file for the service.
//!
//! The application keeps its own code and its package manager, so the remaining steps are printed and nothing is installed.

mod python;
mod rust;
mod typescript;

use std::path::{Path, PathBuf};

use cli_base::outcome::Failure;
use project::FILE;

use super::changes::Changes;
use super::name::{Name, project_name};
use super::service::{self, LanguageFlag};
use super::source_file::{plain, read};
use super::{fill, template};

/// The files that show an application's language. A `package.json` comes last, because it often only builds a front end.
const MANIFESTS: [(LanguageFlag, &[&str]); 3] = [
    (LanguageFlag::Rust, &["Cargo.toml"]),
    (LanguageFlag::Python, &["pyproject.toml", "requirements.txt", "setup.py", "Pipfile", "manage.py"]),
    (LanguageFlag::TypeScript, &["package.json"]),
];

/// An application that does not use Sagamesh yet.
pub(super) struct Application {
    root: PathBuf,
    language: LanguageFlag,
    /// The text of its manifests, which names its dependencies.
    manifests: String,
}

/// A language's part of `mesh.toml`, and the steps that it leaves to the user.
struct Adoption {
    /// The keys of the service's table.
    keys: String,
    steps: Vec<String>,
}

impl Application {
    /// The folder's application in `language`, or in any language if none is asked for.
    pub(super) fn in_folder(folder: &Path, language: Option<LanguageFlag>) -> anyhow::Result<Option<Self>> {
        for (found, names) in MANIFESTS.into_iter().filter(|(it, _)| language.is_none_or(|asked| asked == *it)) {
            let files = Vec::from_iter(names.iter().map(|name| folder.join(name)).filter(|file| file.is_file()));
            if !files.is_empty() {
                let manifests = files.iter().map(|file| Ok(plain(&read(file)?))).collect::<anyhow::Result<_>>()?;
                return Ok(Some(Self { root: folder.canonicalize()?, language: found, manifests }));
            }
        }
        Ok(None)
    }

    /// `mesh` is the flag `--mesh`.
    pub(super) fn adopt(&self, service: Option<Name>, mesh: Option<&str>) -> anyhow::Result<Changes> {
        if self.has(FILE) {
            return Err(Failure::usage(format!(
                "{} has a {FILE} already: use `meshctl new service`",
                self.root.display()
            )));
        }
        let (mut changes, project) = (Changes::new(&self.root), project_name(&self.root)?);
        let unusable =
            |why| Failure::usage(format!("{project} cannot name the service, so pass --service NAME: {why}"));
        let service = service.map_or_else(|| service::parse_name(&project).map_err(unusable), Ok)?;
        let service = service.snake();
        let Adoption { keys, mut steps } = match self.language {
            LanguageFlag::Rust => rust::adopt(self, &mut changes, service, mesh)?,
            LanguageFlag::Python => python::adopt(self, &mut changes, service, mesh)?,
            LanguageFlag::TypeScript => typescript::adopt(self, &mut changes, service, mesh)?,
        };
        // `sync` writes to these folders, and removes from them what the code does not declare.
        let taken = ["contracts", "nats"].into_iter().filter(|folder| self.has(folder));
        let elsewhere = String::from_iter(taken.map(|folder| format!("{folder} = \"sagamesh/{folder}\"\n")));
        let head = fill(template!("project/mesh.toml.in"), &[("project", &project)]);
        changes.create(FILE, format!("{head}{elsewhere}\n[services.{service}]\n{keys}"));
        changes.add_lines(".gitignore", "/keys/")?;
        if self.has("Dockerfile") {
            changes.add_lines(".dockerignore", "keys")?;
        }
        steps.push("Run `meshctl sync`, and then `meshctl dev`.".to_owned());
        let numbered =
            steps.iter().zip(1..).map(|(step, number)| format!("{number}. {}\n", step.replace('\n', "\n     ")));
        changes.next = format!(
            "These steps are left:\n{}\ndocs/guides/existing-application.md shows how your routes publish.",
            String::from_iter(numbered)
        );
        Ok(changes)
    }

    fn has(&self, path: &str) -> bool {
        self.root.join(path).exists()
    }

    /// Whether a manifest has this word, as the name of a dependency.
    fn mentions(&self, package: &str) -> bool {
        let mut words = self.manifests.split(|letter: char| !letter.is_ascii_alphanumeric());
        words.any(|word| word.eq_ignore_ascii_case(package))
    }
}

/// A key of `mesh.toml` whose value is a command.
fn command(key: &str, words: &[&str]) -> String {
    format!("{key} = {}\n", toml::Value::from(words.to_vec()))
}
