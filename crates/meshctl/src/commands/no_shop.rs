//! Replaces `shop` in a build without that feature: it has no commands and no demo.

use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::selection::Selection;

use super::demo_run::DemoRun;
use super::dev::mesh::DevMesh;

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
