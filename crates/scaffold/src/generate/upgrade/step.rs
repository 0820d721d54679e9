//! The steps of an upgrade, and what each changes in a project's behaviour.

use std::fmt;

use clap::ValueEnum;
use serde::Serialize;

use super::draft::Draft;
use super::{crates, files, packages, settings, workflows};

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
    /// The variables of `env` in mesh.toml, which a deployment no longer gets
    Env,
    /// The commands that `meshctl check` replaces, in the files of your CI
    Workflows,
}

impl UpgradeStep {
    /// `mesh` is the flag `--mesh`.
    pub(super) fn draft(self, draft: &mut Draft<'_>, mesh: Option<&str>) -> anyhow::Result<()> {
        match self {
            Self::Library => packages::upgrade(draft, mesh).and_then(|()| crates::upgrade(draft, mesh)),
            Self::BuildFiles => files::build_files(draft),
            Self::IgnoreFiles => files::ignore_files(draft),
            Self::Env => settings::env(draft),
            Self::Workflows => workflows::upgrade(draft),
        }
    }

    pub(super) fn explanation(self) -> &'static str {
        match self {
            Self::Library => {
                "The services get the fixes of this release. The charts' UPGRADING.md lists the code that can notice them.\n\
                 Deploy a library for Python or TypeScript together with this release's sidecar, or after it."
            }
            Self::BuildFiles => {
                "The project installs and builds as a new one does, so the next build may install other versions.\n\
                 An image for Python or TypeScript can run the service's migrations, and takes its command as a build argument.\n\
                 Python's dependencies are in pyproject.toml, with the faster HTTP parser httptools. Those that you added stay."
            }
            Self::IgnoreFiles => {
                "Files such as .env stay out of git and out of images, so a deployed service can no longer read one.\n\
                 Replace any secret that is already in a commit or an image."
            }
            Self::Env => "A deployment gets no variable from `env` in mesh.toml.",
            Self::Workflows => {
                "Each line checks what it has checked before, and its output changes. One `meshctl check` can replace them all."
            }
        }
    }
}

impl fmt::Display for UpgradeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}
