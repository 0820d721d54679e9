//! Reads and edits an application's `pyproject.toml`.

use std::path::{Path, PathBuf};

use anyhow::Context;
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, TableLike};

use crate::generate::application::Application;
use crate::generate::changes::Changes;
use crate::generate::source_file::{plain, read};

pub(super) const FILE: &str = "pyproject.toml";

/// It is empty if the file does not exist.
pub(super) struct Pyproject(DocumentMut);

/// The package that has the project's name.
pub(super) struct Package {
    pub(super) name: String,
    /// Its path in the application.
    pub(super) folder: PathBuf,
}

impl Pyproject {
    pub(super) fn in_folder(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(FILE);
        let text = if path.is_file() { plain(&read(&path)?) } else { String::new() };
        text.parse().map(Self).with_context(|| format!("cannot read {}", path.display()))
    }

    fn get(&self, keys: &[&str]) -> Option<&Item> {
        keys.iter().try_fold(self.0.as_item(), |item, key| item.get(key))
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.get(&["project", "name"]).or_else(|| self.get(&["tool", "poetry", "name"]))?.as_str()
    }

    pub(super) fn is_uv_workspace(&self) -> bool {
        self.get(&["tool", "uv", "workspace"]).is_some()
    }

    pub(super) fn has_build_system(&self) -> bool {
        self.get(&["build-system"]).is_some()
    }
}

impl Package {
    pub(super) fn of(application: &Application, pyproject: &Pyproject) -> Option<Self> {
        let name = pyproject.name()?.to_lowercase().replace(['-', '.'], "_");
        if !name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_') {
            return None;
        }
        let folders = [Path::new("src").join(&name), PathBuf::from(&name)];
        let folder = folders.into_iter().find(|folder| application.root.join(folder).join("__init__.py").is_file())?;
        Some(Self { name, folder })
    }
}

/// Left to itself, setuptools takes each folder of a flat project for a package, and refuses to build more than one. So the folders of
/// Sagamesh would break the build. This names the application's package, or returns a step if that is unknown.
pub(super) fn name_packages(
    application: &Application,
    pyproject: &Pyproject,
    package: Option<&Package>,
    changes: &mut Changes,
) -> anyhow::Result<Option<String>> {
    if !is_left_to_setuptools(application, pyproject) {
        return Ok(None);
    }
    let Some(Package { name, .. }) = package else {
        return Ok(Some(
            "If setuptools builds your application, it now takes the folders of Sagamesh for packages too, and fails.\n\
             Name your own in its setting `packages` or `py-modules`, together with mesh_service and mesh_events."
                .to_owned(),
        ));
    };
    changes.edit(FILE, |text| {
        let mut document: DocumentMut = text.parse()?;
        let include = Array::from_iter([name.clone(), format!("{name}.*")]);
        table_at(&mut document, &["tool", "setuptools", "packages", "find"])?
            .insert("include", toml_edit::value(include));
        Ok(document.to_string())
    })?;
    Ok(None)
}

fn is_left_to_setuptools(application: &Application, pyproject: &Pyproject) -> bool {
    let backend = pyproject.get(&["build-system", "build-backend"]).and_then(Item::as_str);
    let scripts = ["setup.py", "setup.cfg"].map(|file| read(&application.root.join(file)).unwrap_or_default());
    let is_package =
        pyproject.get(&["project"]).is_some() || pyproject.has_build_system() || application.has("setup.py");
    let is_named = ["packages", "py-modules", "package-dir"].into_iter().any(|key| {
        let is_in_script = scripts.iter().any(|script| script.contains(&key.replace('-', "_")));
        is_in_script || pyproject.get(&["tool", "setuptools", key]).is_some()
    });
    is_package && backend.is_none_or(|it| it.starts_with("setuptools")) && !is_named && !application.has("src")
}

/// Adds the library by its relative path. `poetry add` would write an absolute one into `project.dependencies`.
pub(super) fn with_library_for_poetry(text: &str, path: &str, extras: [&str; 2]) -> anyhow::Result<String> {
    let mut document: DocumentMut = text.parse()?;
    let mut source = InlineTable::from_iter([("path", path)]);
    let project = document.get_mut("project").and_then(Item::as_table_like_mut);
    if let Some(listed) = project.and_then(|project| project.get_mut("dependencies")?.as_array_mut()) {
        listed.push(format!("sagamesh[{}]", extras.join(",")));
    } else {
        source.insert("extras", Array::from_iter(extras).into());
    }
    table_at(&mut document, &["tool", "poetry", "dependencies"])?.insert("sagamesh", toml_edit::value(source));
    Ok(document.to_string())
}

/// Creates the tables on the way, without a heading for those that stay empty.
fn table_at<'a>(document: &'a mut DocumentMut, keys: &[&str]) -> anyhow::Result<&'a mut dyn TableLike> {
    let mut table: &mut dyn TableLike = document.as_table_mut();
    for key in keys {
        if !table.contains_key(key) {
            let mut empty = Table::new();
            empty.set_implicit(true);
            table.insert(key, Item::Table(empty));
        }
        let inner = table.get_mut(key).and_then(Item::as_table_like_mut);
        table = inner.with_context(|| format!("`{key}` is not a table"))?;
    }
    Ok(table)
}
