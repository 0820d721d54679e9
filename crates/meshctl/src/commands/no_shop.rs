//! Replaces `shop` in a build without that feature: it has no commands, no demo and no services.

use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::selection::Selection;

use super::demo_run::{DemoMesh, DemoRun};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Verb {}

impl Verb {
    pub(crate) async fn run(self, _: &Selection, _: Format) -> anyhow::Result<Outcome> {
        match self {}
    }
}

pub(super) async fn run_demo(_: &impl DemoMesh) -> anyhow::Result<DemoRun<String>> {
    anyhow::bail!("this meshctl was built without the shop")
}

/// The data of the shop's demo, of which this build has none.
pub mod demo_data {
    /// Does nothing.
    pub async fn fill_running(_: client::target::Target) -> anyhow::Result<()> {
        Ok(())
    }
}

/// The shop's services, of which this build has none.
pub mod services {
    /// Always `None`.
    pub async fn run_if_asked() -> Option<std::process::ExitCode> {
        None
    }
}

pub(crate) mod contracts {
    use authoring::graph::Finding;
    use project::contracts::folder::ContractFolder;

    /// Finds nothing, because this build has no event types to compare with.
    pub(crate) fn check_sources(_: &[ContractFolder]) -> anyhow::Result<Vec<Finding>> {
        Ok(Vec::new())
    }
}
