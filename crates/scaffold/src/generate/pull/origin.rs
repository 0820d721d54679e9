//! Tells the kinds of sources apart, and reads each.

use std::path::{Path, PathBuf};

use client::declarations::Sources;
use client::selection::Selection;
use project::Project;
use project::contracts::files::ContractFiles;

use super::git;

const MESH: &str = "mesh";

/// Where contracts are pulled from.
pub(super) enum Origin {
    Mesh,
    Git(String),
    Folder(PathBuf),
}

impl Origin {
    /// A folder is relative to `base`.
    pub(super) fn parse(text: &str, base: &Path) -> Self {
        let folder = base.join(text);
        let is_bare_repository = folder.join("HEAD").is_file();
        if text == MESH {
            Self::Mesh
        } else if is_bare_repository || (text.contains([':', '#']) && !folder.exists()) {
            Self::Git(text.to_owned())
        } else {
            Self::Folder(folder)
        }
    }

    pub(super) async fn read(&self, project: &Project, selection: &Selection) -> anyhow::Result<Vec<ContractFiles>> {
        match self {
            Self::Mesh => Sources::deployed(selection).await,
            Self::Git(address) => Ok(vec![git::read(address, &project.root).await?]),
            Self::Folder(folder) => Ok(vec![ContractFiles::of_team(folder)?]),
        }
    }

    /// The source as it may be committed: without a secret, and relative to the project's `root`.
    pub(super) fn label(&self, root: &Path) -> anyhow::Result<String> {
        let folder = match self {
            Self::Mesh => return Ok(MESH.to_owned()),
            Self::Git(address) => return Ok(git::without_secret(address)),
            Self::Folder(folder) => folder.canonicalize()?,
        };
        let root = root.canonicalize()?;
        let shared = root.iter().zip(&folder).take_while(|(ours, theirs)| ours == theirs).count();
        let down: PathBuf = folder.iter().skip(shared).collect();
        Ok(match root.iter().count() - shared {
            0 => format!("./{}", down.display()),
            up => format!("{}{}", "../".repeat(up), down.display()),
        })
    }
}
