//! Finds the package manager that an application's repository names.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::json_at;
use crate::generate::application::Application;
use crate::generate::application::progress::output_of;

/// Each lock file with its manager.
const LOCK_FILES: [(&str, &str); 6] = [
    ("package-lock.json", "npm"),
    ("npm-shrinkwrap.json", "npm"),
    ("pnpm-lock.yaml", "pnpm"),
    ("yarn.lock", "yarn"),
    ("bun.lock", "bun"),
    ("bun.lockb", "bun"),
];

pub(super) struct Manager {
    /// `npm`, `pnpm` or `yarn`.
    pub(super) program: &'static str,
    /// The folder of its lock file.
    pub(super) workspace: PathBuf,
    /// The command of Node.js. Under Yarn's Plug'n'Play, it finds no package by itself.
    pub(super) node: &'static [&'static str],
}

impl Manager {
    /// `None` if the repository names no manager, several, or another one.
    pub(super) fn of(application: &Application) -> Option<Self> {
        let mut folders = application.folders_upwards();
        folders.retain(|folder| *folder == application.root || is_workspace(folder));
        let (folder, names) = folders.into_iter().map(|it| (it, named_in(it))).find(|(_, names)| !names.is_empty())?;
        let program = ["npm", "pnpm", "yarn"].into_iter().find(|known| names.iter().all(|name| name == known))?;
        let node: &[&str] = if program == "yarn" && uses_plug_and_play(folder) { &["yarn", "node"] } else { &["node"] };
        Some(Self { program, workspace: folder.to_owned(), node })
    }

    /// The command that adds packages.
    pub(super) fn add<'a>(&self, application: &Application, is_dev: bool, packages: &'a [String]) -> Vec<&'a str> {
        let mut words = vec![self.program, if self.program == "npm" { "install" } else { "add" }];
        // pnpm refuses to add to the root of a workspace unasked.
        if self.program == "pnpm" && application.has("pnpm-workspace.yaml") {
            words.push("--workspace-root");
        }
        if is_dev {
            words.push("-D");
        }
        words.extend(packages.iter().map(String::as_str));
        words
    }
}

/// Asks Yarn, because a fresh clone has no file that shows its linker.
fn uses_plug_and_play(workspace: &Path) -> bool {
    output_of(workspace, "yarn", &["config", "get", "nodeLinker"]).is_some_and(|linker| linker.trim() == "pnp")
}

fn is_workspace(folder: &Path) -> bool {
    folder.join("pnpm-workspace.yaml").exists() || !json_at(&folder.join("package.json"))["workspaces"].is_null()
}

/// The managers that a folder names, in `packageManager` or else by its lock files.
fn named_in(folder: &Path) -> Vec<String> {
    if let Value::String(declared) = &json_at(&folder.join("package.json"))["packageManager"] {
        return Vec::from_iter(declared.split('@').next().map(str::to_owned));
    }
    let found = LOCK_FILES.into_iter().filter(|(file, _)| folder.join(file).exists());
    found.map(|(_, manager)| manager.to_owned()).collect()
}
