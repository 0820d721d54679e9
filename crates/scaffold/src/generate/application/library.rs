//! Sees to it that the library's file, on which the application's install now depends, reaches its clones and its images.

use std::fs;
use std::path::{Path, PathBuf};

use super::Application;
use super::progress::{Progress, output_of};
use crate::generate::changes::Changes;

const KEEP_FILE: &str = "!/vendor/sagamesh-*\n";
/// Git does not look into an ignored folder. These lines ignore its contents instead.
const OPEN_FOLDER: &str = "!/vendor/\n/vendor/*\n";

/// `file` is in the `vendor/` of `folder`, and has been written. `workspace` is the folder of the application's lock file.
pub(super) fn keep(
    application: &Application,
    folder: &Path,
    file: &str,
    workspace: &Path,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    let path = folder.join(file);
    if is_ignored(folder, &path) {
        let open = if is_ignored(folder, &folder.join("vendor")) { OPEN_FOLDER } else { "" };
        let mut changes = Changes::new(folder);
        changes.add_lines(".gitignore", "")?;
        // The last matching line decides.
        changes.edit(".gitignore", |text| Ok(format!("{text}{open}{KEEP_FILE}")))?;
        changes.write()?;
        name_if_ignored(&application.root, &path, progress);
    }
    let dockerfile = dockerfile_in(&application.root).or_else(|| dockerfile_in(workspace));
    if let Some(dockerfile) = dockerfile {
        let vendor = folder.strip_prefix(workspace).unwrap_or(Path::new("")).join("vendor");
        progress.leave(format!(
            "Your install now needs the library's file. If {} installs before it has copied everything, put this\n\
             line before the install. Also make sure that .dockerignore does not leave the file out.\n\
             COPY {vendor}/ {vendor}/",
            relative(&application.root, &dockerfile),
            vendor = vendor.display()
        ));
    }
    Ok(())
}

/// Adds a step if git ignores a path that belongs into the repository.
pub(super) fn name_if_ignored(root: &Path, path: &Path, progress: &mut Progress) {
    if is_ignored(root, path) {
        progress.leave(format!(
            "Git ignores {}, which you have to commit. Make an exception for it.",
            relative(root, path)
        ));
    }
}

/// Outside a repository, and without git, nothing is ignored.
fn is_ignored(folder: &Path, path: &Path) -> bool {
    output_of(folder, "git", &["check-ignore", "--quiet", "--no-index", &path.to_string_lossy()]).is_some()
}

fn dockerfile_in(folder: &Path) -> Option<PathBuf> {
    let is_dockerfile = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.split('.').any(|part| part == "Dockerfile" || part == "Containerfile")
    };
    fs::read_dir(folder).ok()?.flatten().map(|entry| entry.path()).filter(is_dockerfile).min()
}

/// The way from one absolute path to another.
pub(super) fn relative(from: &Path, to: &Path) -> String {
    let found = from.ancestors().enumerate().find_map(|(up, folder)| Some((up, to.strip_prefix(folder).ok()?)));
    found.map(|(up, rest)| format!("{}{}", "../".repeat(up), rest.display())).unwrap_or_default()
}
