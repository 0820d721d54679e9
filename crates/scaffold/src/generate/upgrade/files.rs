//! Updates the files that `init` writes once, and that the user may edit. An application's own files are left alone.

use std::path::Path;

use project::Project;
use project::language::Language;
use toml_edit::DocumentMut;

use super::draft::Draft;
use super::merge::Merge;
use super::packages::{self, Installed};
use super::{RELEASED, crates};
use crate::generate::changes::Changes;
use crate::generate::event::EVENTS;
use crate::generate::library::{self, Package};
use crate::generate::source_file::plain;
use crate::generate::{ignored, manifest, template, workspace};

/// The packages that `init` or `new` has written, each with its first service.
fn generated_packages(project: &Project) -> Vec<(Package<'_>, &str)> {
    let mut packages = packages::all(project);
    packages.retain(|(package, _)| packages::is_generated(project, *package));
    packages
}

/// The first service of the Cargo workspace, if `init` or `new` has written that.
fn generated_workspace(project: &Project) -> Option<&str> {
    crates::services(project).next().filter(|_| project.root.join(EVENTS).exists())
}

pub(super) fn build_files(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    let project = draft.project;
    for (package, service) in generated_packages(project) {
        of_package(draft, package, service)?;
    }
    let Some(service) = generated_workspace(project) else { return Ok(()) };
    let values = [("project", &*project.name), ("service", service)];
    // A line with a placeholder stays as the project has it, but an older Rust cannot build the new crates.
    let image = template!("project/Dockerfile.in").replace("{{rust}}", env!("CARGO_PKG_RUST_VERSION"));
    let dockerfile = if project.root.join("rust.Dockerfile").exists() { "rust.Dockerfile" } else { "Dockerfile" };
    for (file, name, current) in [
        (dockerfile, "project/Dockerfile.in", image.as_str()),
        (".cargo/config.toml", "project/config.toml.in", template!("project/config.toml.in")),
    ] {
        let path = project.root.join(file);
        let Some(ours) = draft.text(&path)? else { continue };
        let merge = Merge::new(name, current, &ours, &values);
        match merge.merged(&path) {
            Some(text) => draft.set_text(&path, &text)?,
            None if merge.is_rewritten() => {}
            None => leave(draft, &path, &merge),
        }
    }
    profiles(draft)
}

/// Replaces Cargo's profiles with today's, if they are still those that a release has generated.
fn profiles(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    let path = draft.project.root.join("Cargo.toml");
    let Some(ours) = draft.text(&path)? else { return Ok(()) };
    let profiles_of = |text: &str| text.parse::<toml::Table>().ok()?.remove("profile");
    let mut released = RELEASED.dirs().filter_map(|release| {
        profiles_of(release.get_file(release.path().join("project/profiles.toml"))?.contents_utf8()?)
    });
    if !profiles_of(&ours).is_some_and(|profiles| released.any(|generated| generated == profiles)) {
        return Ok(());
    }
    let mut rest: DocumentMut = ours.parse()?;
    rest.remove("profile");
    draft.set_text(&path, &format!("{}\n\n{}\n", rest.to_string().trim_end(), manifest::profiles()))
}

fn of_package(draft: &mut Draft<'_>, package: Package<'_>, service: &str) -> anyhow::Result<()> {
    let project = draft.project;
    let Installed { copy, version } = Installed::find(draft, package)?;
    // The generated manifests are written for the library's file in vendor/.
    let files: &[&str] = match package.language {
        _ if copy.is_none() => &["Dockerfile"],
        Language::TypeScript => &["Dockerfile", "package.json", "tsconfig.json", "build.sh"],
        Language::Python => &["Dockerfile", "requirements-dev.txt", "pyproject.toml", "requirements.txt", "build.sh"],
    };
    let library = package.requirement(&copy.unwrap_or_default());
    let values = [("project", &*project.name), ("service", service), ("library", &library)];
    // A file of the user's own is mentioned only with a new library, or it would be in every run.
    let keeps_library = Installed::find(&draft.original(), package)?.version == version;
    for file in files {
        let path = package.directory.join(file);
        let Some(ours) = draft.text(&path)? else { continue };
        let name = format!("package/{file}.in");
        let current = library::template(package.language, &name)?;
        let merge = Merge::new(&format!("{}/{name}", package.language.name()), current, &ours, &values);
        match merge.merged(&path) {
            Some(text) => draft.set_text(&path, &text)?,
            None if keeps_library && merge.is_rewritten() => {}
            None => leave(draft, &path, &merge),
        }
    }
    Ok(())
}

fn leave(draft: &mut Draft<'_>, path: &Path, merge: &Merge<'_>) {
    draft.leave(
        path,
        format!("you have edited it, so it stays. That of a new project has changed like this:\n{}", merge.diff()),
    );
}

pub(super) fn ignore_files(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    let project = draft.project;
    let mut changes = Changes::new(&project.root);
    let packages = generated_packages(project);
    let has_workspace = generated_workspace(project).is_some();
    // Below an application, a generated package has a folder and ignore files of its own.
    if has_workspace || packages.iter().any(|(package, _)| package.directory == project.root) {
        ignored::in_project(&mut changes)?;
    }
    if has_workspace {
        workspace::ignore(&mut changes)?;
    }
    for (package, _) in packages {
        package.ignore(&mut changes)?;
    }
    for (path, bytes) in changes.into_files() {
        draft.set_text(&path, &plain(&String::from_utf8(bytes)?))?;
    }
    Ok(())
}
