//! `digest`: prints the digest of a service's sources, for a deployment that `meshctl` does not start.

use std::fmt;

use clap::Args;
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::selection::Selection;
use scaffold::sync::no_project;
use serde::Serialize;

/// The arguments of `digest`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Digest {
    /// The service in mesh.toml
    service: String,
}

#[derive(Serialize)]
struct Printed {
    digest: String,
}

impl Digest {
    pub(crate) fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let project = selection.project()?.ok_or_else(no_project)?;
        format.print(&Printed { digest: project.service(&self.service)?.digest(&[]) })?;
        Ok(Outcome::Yes)
    }
}

impl fmt::Display for Printed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.digest)
    }
}
