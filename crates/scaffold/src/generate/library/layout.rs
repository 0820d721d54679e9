//! Where a package keeps its services: where `init` has put them, or where the team has moved them, such as `src/NAME/`.

use std::path::PathBuf;

use project::Project;
use project::language::Language;

use super::Code;
use super::modules::{PYTHON_PATH, python_module};

/// The place of a new service in its package.
pub(in crate::generate) struct Layout {
    /// The folder of its files, relative to the package.
    pub(super) folder: PathBuf,
    /// In Python: the beginning of its module's name, such as `services.`.
    pub(super) module_prefix: String,
    /// In Python: the statement that imports the package's events.
    pub(super) import_events: String,
    /// The lines of `mesh.toml` that it needs to find the package's modules.
    pub(super) settings: String,
    /// In TypeScript: the arguments of Node.js that precede its file, as items of a list in `mesh.toml`.
    pub(super) loader: &'static str,
}

impl Layout {
    /// The layout of a new package.
    pub(in crate::generate) fn generated(language: Language) -> Self {
        Self {
            folder: if language == Language::Python { "services".into() } else { PathBuf::new() },
            module_prefix: "services.".to_owned(),
            import_events: "import events".to_owned(),
            settings: String::new(),
            loader: "",
        }
    }

    /// The layout of the package in the project's own folder. If its events have moved, a new service goes beside one that uses them.
    pub(in crate::generate) fn of_root(project: &Project, language: Language) -> Self {
        let at_root = project.library_services().filter(|service| service.directory == project.root);
        let mut services = at_root.filter_map(|service| Code::of(project, &service.name).ok().flatten());
        let moved = services.find(|code| code.language == language && code.events.parent() != Some(&project.root));
        let layout = moved.and_then(|code| Self::beside(&code)).unwrap_or_else(|| Self::generated(language));
        // A package that has tsx may share modules whose syntax Node.js cannot strip.
        let manifest = std::fs::read_to_string(project.root.join("package.json"));
        let has_tsx = manifest.is_ok_and(|text| text.contains(r#""tsx":"#));
        Self { loader: if has_tsx { r#""--import", "tsx", "# } else { "" }, ..layout }
    }

    fn beside(code: &Code<'_>) -> Option<Self> {
        let package_of = |file| Some(python_module(code.service, file).rsplit_once('.')?.0.to_owned());
        let from = package_of(&code.events).map(|package| format!("from {package} ")).unwrap_or_default();
        let python_path = code.service.env.get(PYTHON_PATH).map(|path| toml::Value::from(path.as_str()));
        Some(Self {
            folder: code.file.parent()?.strip_prefix(&code.service.directory).ok()?.to_owned(),
            module_prefix: package_of(&code.file).map(|package| package + ".").unwrap_or_default(),
            import_events: format!("{from}import events"),
            settings: python_path.map(|path| format!("env.{PYTHON_PATH} = {path}\n")).unwrap_or_default(),
            loader: "",
        })
    }
}
