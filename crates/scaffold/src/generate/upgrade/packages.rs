//! Finds and replaces the library of each package in Python or TypeScript.

use std::collections::BTreeMap;
use std::path::Path;

use project::Project;
use project::language::Language;
use semver::Version;

use super::draft::Draft;
use super::package_files::{BUILD_SCRIPT, manifests};
use super::{copy, is_outdated, requirement};
use crate::generate::library::Package;
use crate::library_version::CURRENT;

/// Each package with its absolute path, and its first service. The one in the project's own folder comes first.
pub(super) fn all(project: &Project) -> Vec<(Package<'_>, &str)> {
    let mut packages = BTreeMap::new();
    for service in project.library_services() {
        let Some(language) = Language::of_service(service) else { continue };
        let package = Package { language, directory: &service.directory };
        packages.entry((&service.directory, language.name())).or_insert((package, service.name.as_str()));
    }
    packages.into_values().collect()
}

/// Whether `init` or `new` has written the package. Any other is an application, with build files and a package manager of its own.
pub(super) fn is_generated(project: &Project, package: Package<'_>) -> bool {
    let services = project.library_services().filter(|service| service.directory == package.directory);
    services.flat_map(|service| service.build.iter().flatten()).any(|word| word == BUILD_SCRIPT)
}

/// The library that a package's manifests ask for.
pub(super) struct Installed {
    /// The path of its file, as a manifest has it. `None` if it comes from a registry.
    pub(super) copy: Option<String>,
    pub(super) version: Option<Version>,
}

impl Installed {
    pub(super) fn find(draft: &Draft<'_>, package: Package<'_>) -> anyhow::Result<Self> {
        let manifests = manifests(draft, package)?;
        let copy = manifests.iter().find_map(|(_, text)| copy::path_in(text));
        let version = match copy {
            Some(path) => copy::version_in_name(Path::new(path)),
            None => manifests.iter().flat_map(|(_, text)| requirement::all(text)).map(|it| it.version).max(),
        };
        Ok(Self { copy: copy.map(str::to_owned), version })
    }
}

pub(super) fn upgrade(draft: &mut Draft<'_>, mesh: Option<&str>) -> anyhow::Result<()> {
    let project = draft.project;
    for (package, _) in all(project) {
        let Installed { copy, version } = Installed::find(draft, package)?;
        let Some(version) = version else {
            let task =
                format!("cannot tell the version of its library from its manifests: make sure that it is {CURRENT}");
            draft.leave(package.directory, task);
            continue;
        };
        if !is_outdated(&version, package.directory)? {
            continue;
        }
        let diff_before = draft.diff.len();
        match copy {
            Some(path) => copy::replace(draft, package, &path, &version, mesh)?,
            None => raise_requirements(draft, package)?,
        }
        let has_new_library = draft.diff.len() > diff_before;
        if has_new_library && !is_generated(project, package) {
            let task = "install the new library with your package manager, and commit the lock file";
            draft.leave_before_sync(package.directory, task);
        }
    }
    for service in project.services.iter().filter(|it| it.subscribers.is_some() && Language::of_service(it).is_none()) {
        let name = &service.name;
        let task =
            format!("{name} is on none of Sagamesh's libraries: see the charts' UPGRADING.md for changes to its code");
        draft.leave(&service.directory, task);
    }
    Ok(())
}

fn raise_requirements(draft: &mut Draft<'_>, package: Package<'_>) -> anyhow::Result<()> {
    for (path, text) in manifests(draft, package)? {
        match requirement::raised(&text, CURRENT) {
            Some(text) => draft.set_text(&path, &text)?,
            None => draft.leave(&path, format!("it limits sagamesh with a range or a hash: require {CURRENT}")),
        }
    }
    Ok(())
}
