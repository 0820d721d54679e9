//! Generates packages and services in TypeScript and Python. A package is a directory whose services share their
//! dependencies and one module of events.

mod code;
mod imports;
mod layout;
mod modules;
mod parts;
mod saga;
pub(super) mod vendor;

use std::path::Path;

use anyhow::Context;
use include_dir::{Dir, DirEntry, include_dir};
use project::Project;
use project::language::Language;

use super::changes::Changes;
use super::{fill, ignored};
pub(super) use code::Code;
pub(super) use layout::Layout;

static TYPESCRIPT: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/templates/typescript");
static PYTHON: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/templates/python");

/// A package's directory. A relative one is in the project's root.
#[derive(Clone, Copy)]
pub(super) struct Package<'a> {
    pub(super) language: Language,
    pub(super) directory: &'a Path,
}

/// The language of the package in a project's own folder, if it has one.
pub(super) fn root_language(project: &Project) -> Option<Language> {
    let at_root = project.library_services().filter(|service| service.directory == project.root);
    at_root.filter_map(|service| Language::of_file(service.types.as_ref()?)).next()
}

impl Package<'_> {
    /// Adds the files of every package, and the library from `mesh`. `service` is its first.
    pub(super) fn create(
        self,
        changes: &mut Changes,
        project: &str,
        service: &str,
        mesh: Option<&str>,
    ) -> anyhow::Result<()> {
        let copy = vendor::add(changes, self.directory, self.language, mesh)?;
        let library = self.requirement(&copy);
        self.copy(changes, "package", &[("project", project), ("service", service), ("library", &library)]);
        self.ignore(changes)
    }

    /// How a manifest names the library at this path in the package.
    pub(super) fn requirement(self, copy: &str) -> String {
        match self.language {
            Language::TypeScript => format!("file:{copy}"),
            Language::Python => format!("./{copy}"),
        }
    }

    /// Keeps installed files and secrets out of git and out of images, and marks the generated files.
    pub(super) fn ignore(self, changes: &mut Changes) -> anyhow::Result<()> {
        let installed = match self.language {
            Language::TypeScript => "node_modules\n",
            Language::Python => ".venv\n**/__pycache__\n.*_cache\n**/*.egg-info\n",
        };
        ignored::by_git(changes, self.directory, installed)?;
        ignored::by_docker(changes, self.directory, installed)?;
        changes.add_lines(self.directory.join(".gitattributes"), super::template!("library/gitattributes.in"))
    }

    /// Adds a service that does nothing yet. Returns its table in `mesh.toml`.
    pub(super) fn add_service(self, changes: &mut Changes, service: &str, layout: &Layout) -> anyhow::Result<String> {
        let path = layout.folder.join(service).display().to_string();
        let values = [("service", service), ("path", &path), ("import_events", &layout.import_events)];
        Package { language: self.language, directory: &self.directory.join(&layout.folder) }
            .copy(changes, "service", &values);
        Ok(format!("\n{}", self.table(service, layout)?))
    }

    pub(super) fn table(self, service: &str, layout: &Layout) -> anyhow::Result<String> {
        let path = layout.folder.join(service).display().to_string();
        let module = format!("{}{service}", layout.module_prefix);
        let values = [("service", service), ("path", &path), ("module", &module), ("loader", layout.loader)];
        let table = fill(template(self.language, "service.toml.in")?.trim_start(), &values);
        let table = table + super::CONNECTIONS + &layout.settings;
        if self.directory.as_os_str().is_empty() {
            return Ok(table);
        }
        let directory = toml::Value::from(&*self.directory.to_string_lossy());
        Ok(table.replacen('\n', &format!("\ndirectory = {directory}\n"), 1))
    }

    /// Adds a folder of templates, in place of any earlier files with their names.
    pub(super) fn copy(self, changes: &mut Changes, folder: &str, values: &[(&str, &str)]) {
        let service = values.iter().find(|(name, _)| *name == "service").map_or("", |(_, service)| service);
        let mut entries = Vec::from_iter(templates(self.language).get_entry(folder));
        while let Some(entry) = entries.pop() {
            entries.extend(entry.children());
            let (DirEntry::File(file), Ok(path)) = (entry, entry.path().strip_prefix(folder)) else { continue };
            let path = path.to_string_lossy().trim_end_matches(".in").replace("SERVICE", service);
            changes.create(self.directory.join(path), fill(file.contents_utf8().unwrap_or_default(), values));
        }
    }
}

/// The command that runs a package's tests.
pub(super) fn test_command(language: Language) -> &'static str {
    match language {
        Language::TypeScript => "npm test",
        Language::Python => ".venv/bin/pytest",
    }
}

fn templates(language: Language) -> &'static Dir<'static> {
    match language {
        Language::TypeScript => &TYPESCRIPT,
        Language::Python => &PYTHON,
    }
}

pub(super) fn template(language: Language, path: &str) -> anyhow::Result<&'static str> {
    let text = templates(language).get_file(path).and_then(include_dir::File::contents_utf8);
    text.with_context(|| format!("this meshctl was built without templates/{}/{path}", language.name()))
}
