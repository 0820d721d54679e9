//! Finds the tool that manages an application's Python environment, and installs the library with it.

use std::fs;
use std::path::{Path, PathBuf};

use super::packaging::{self, Pyproject};
use crate::generate::application::Application;
use crate::generate::application::progress::{Progress, output_of};

const INSTALL: &str = "Install the library";
/// The interpreters of the virtual environments that an application may have in its own folder.
const ENVIRONMENTS: [&str; 2] = [".venv/bin/python", "venv/bin/python"];

#[derive(PartialEq, Eq)]
pub(super) enum Manager {
    /// With the folder of its lock file.
    Uv(PathBuf),
    Poetry,
    /// A virtual environment with this interpreter. How it is filled is unknown.
    Environment(&'static str),
    Unknown,
}

impl Manager {
    pub(super) fn of(application: &Application) -> Self {
        let is_workspace = |folder: &&Path| Pyproject::in_folder(folder).is_ok_and(|it| it.is_uv_workspace());
        let locked = match (application.has("uv.lock"), application.has("poetry.lock")) {
            _ if !application.has(packaging::FILE) => None,
            (true, true) => None,
            (true, false) => Some(Self::Uv(application.root.clone())),
            (false, true) => Some(Self::Poetry),
            (false, false) => {
                application.folders_upwards().into_iter().find(is_workspace).map(|it| Self::Uv(it.into()))
            }
        };
        let environment = || ENVIRONMENTS.into_iter().find(|python| application.has(python)).map(Self::Environment);
        locked.or_else(environment).unwrap_or(Self::Unknown)
    }

    pub(super) fn has_lock_file(&self) -> bool {
        matches!(self, Self::Uv(_) | Self::Poetry)
    }

    pub(super) fn workspace<'a>(&'a self, application: &'a Application) -> &'a Path {
        if let Self::Uv(folder) = self { folder } else { &application.root }
    }

    /// The command of the application's interpreter. Only uv and Poetry know where their environments are.
    pub(super) fn python(&self) -> Vec<&'static str> {
        match self {
            Self::Uv(_) => vec!["uv", "run", "--no-sync", "python"],
            Self::Poetry => vec!["poetry", "run", "python"],
            Self::Environment(python) => vec![python],
            Self::Unknown => vec!["python3"],
        }
    }

    /// `path` leads from the application to the library's file.
    pub(super) fn install(
        &self,
        application: &Application,
        path: &str,
        extras: [&str; 2],
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        let here = if path.starts_with('.') { "" } else { "./" };
        let requirement = format!("{here}{path}[{}]", extras.join(","));
        let add_it = format!(
            "Add the library wherever you list your dependencies. `init` does not know which tool reads them.\n\
             For pip, this is an argument or a line of a requirements file:\n{requirement}"
        );
        match self {
            Self::Uv(_) => progress.run(INSTALL, &["uv", "add", &requirement]),
            // pyproject.toml names it already.
            Self::Poetry => progress.run(INSTALL, &["poetry", "update", "sagamesh"]),
            Self::Environment(python) => {
                install_with_pip(application, python, &requirement, progress)?;
                progress.leave(add_it);
            }
            Self::Unknown => {
                progress.wait_for(add_it);
                progress.leave(
                    "The commands in mesh.toml run `python3`, because `init` has found no environment. Activate yours, or name\n\
                     its interpreter there.",
                );
            }
        }
        Ok(())
    }
}

/// On its own, pip would replace a package that the application relies on. So every installed version is a constraint.
fn install_with_pip(
    application: &Application,
    python: &str,
    requirement: &str,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    let installed =
        output_of(&application.root, application.root.join(python), &["-m", "pip", "list", "--format=freeze"]);
    let Some(installed) = installed else {
        progress.wait_for(format!("{INSTALL} into the environment of {python}."));
        return Ok(());
    };
    let constraints = tempfile::NamedTempFile::new()?;
    fs::write(&constraints, installed)?;
    let file = constraints.path().to_string_lossy();
    let purpose = format!("{INSTALL}. `init` lets pip change none of your installed packages");
    progress.run_with(&purpose, &[python, "-m", "pip", "install", requirement], &["--quiet", "--constraint", &file]);
    Ok(())
}
