//! The option that adds other teams' projects to a run on this machine.

use std::path::{Path, PathBuf};

use clap::Args;
use project::Project;

/// The option `--with`.
#[derive(Debug, Clone, Default, Args)]
pub struct With {
    /// Also run the project in this folder, such as a clone of another team's repository; may be repeated
    ///
    /// It is built, but neither synced nor reloaded, so its tracked files stay as they are. Its demo requests come before
    /// yours, and replace your demo steps that publish its events. `explore` also uses its checks/ and its explore.json,
    /// apart from `thorough` and `waive.checks`.
    #[arg(long = "with", id = "with", value_name = "FOLDER")]
    pub folders: Vec<PathBuf>,
}

impl With {
    /// The project that [`Project::require`] finds, with the others added.
    pub fn project(&self, chosen: Option<&Path>) -> anyhow::Result<Project> {
        Project::require(chosen)?.with(&self.folders)
    }
}
