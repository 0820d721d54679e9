//! The steps of an upgrade, and what each changes in a project's behaviour.

use std::fmt;

use clap::ValueEnum;
use serde::Serialize;

use super::draft::Draft;
use super::{crates, files, packages};

/// The steps, in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum UpgradeStep {
    /// The library in vendor/, or the version that a manifest requires
    Library,
    /// The Dockerfile, build.sh and the dependencies
    BuildFiles,
    /// .gitignore, .dockerignore and .gitattributes
    IgnoreFiles,
}

impl UpgradeStep {
    /// `mesh` is the flag `--mesh`.
    pub(super) fn draft(self, draft: &mut Draft<'_>, mesh: Option<&str>) -> anyhow::Result<()> {
        match self {
            Self::Library => packages::upgrade(draft, mesh).and_then(|()| crates::upgrade(draft, mesh)),
            Self::BuildFiles => files::build_files(draft),
            Self::IgnoreFiles => files::ignore_files(draft),
        }
    }

    pub(super) fn explanation(self) -> &'static str {
        match self {
            Self::Library => {
                "The services get the fixes of this release. The charts' UPGRADING.md lists the code that can notice them.\n\
                 Deploy a library for Python or TypeScript together with this release's sidecar, or after it."
            }
            Self::BuildFiles => {
                "The project installs and builds as a new one does, so the next build may install other versions."
            }
            Self::IgnoreFiles => "Git and images leave out the same files as in a new project.",
        }
    }
}

impl fmt::Display for UpgradeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}
