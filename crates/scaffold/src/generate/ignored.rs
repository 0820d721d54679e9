//! Writes the files that keep secrets and build output out of git and out of images.

use std::path::Path;

use super::changes::{Changes, EXAMPLE};

/// Files of environment variables, at any depth. Git and Docker read these patterns alike.
const ENV_FILES: &str = "**/.env\n**/.env.*";

/// Adds the lines for git that a project has in any language.
pub(super) fn in_project(changes: &mut Changes) -> anyhow::Result<()> {
    by_git(changes, Path::new(""), "/keys/")?;
    changes.add_lines(".gitattributes", super::template!("project/gitattributes.in"))
}

/// Adds the secrets and the patterns of `others` to a folder's `.gitignore`.
pub(super) fn by_git(changes: &mut Changes, folder: &Path, others: &str) -> anyhow::Result<()> {
    changes.add_lines(folder.join(".gitignore"), &format!("{ENV_FILES}\n{EXAMPLE}\n{others}"))
}

/// Adds the secrets and the patterns of `others` to a folder's `.dockerignore`. The Dockerfiles copy everything else.
pub(super) fn by_docker(changes: &mut Changes, folder: &Path, others: &str) -> anyhow::Result<()> {
    changes.add_lines(folder.join(".dockerignore"), &format!(".git\nkeys\n{ENV_FILES}\n{EXAMPLE}\n{others}"))
}
