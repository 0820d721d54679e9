//! Replaces `shop` in a build without that feature: it has no commands, no demo and no event types.

use super::demo_run::DemoRun;
use super::dev::mesh::DevMesh;
use super::graph::Finding;
use crate::base::outcome::Outcome;
use crate::base::output::Format;
use crate::client::selection::Selection;
use crate::project::contracts::folder::ContractFolder;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Verb {}

impl Verb {
    pub(crate) async fn run(self, _: &Selection, _: Format) -> anyhow::Result<Outcome> {
        match self {}
    }
}

pub(super) async fn run_demo(_: &DevMesh) -> anyhow::Result<DemoRun<String>> {
    anyhow::bail!("this meshctl was built without the shop")
}

pub(super) fn check_contracts(_: &[ContractFolder]) -> anyhow::Result<Vec<Finding>> {
    Ok(Vec::new())
}
