//! Builds an image with Buildah, which needs no daemon, checks it against what the charts rely on, and runs it.

use std::fs;
use std::path::Path;

use clap::ValueEnum;
use sagamesh_testkit::install;

use super::builder::{Builder, without_daemon};
use super::container::Broker;
use super::platform::Platform;
use super::{Build, archive, lay_out, link, name};
use crate::tree;

/// The checks apply to any service; this one needs no database.
const PROGRAM: &str = "notifications";

pub(super) fn run() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let work = sagamesh_testkit::scratch::dir("image")?;
        let builder = without_daemon(install::buildah().await?, work.path())?;
        let host = Platform::host();
        let built = link(PROGRAM, host, Build::Trial)?;
        let broker = Broker::start().await?;
        let context = work.path().join("context");
        lay_out(&context, PROGRAM, host, &built, &broker.authority()?)?;
        fs::copy(tree::root().join(".dockerignore"), context.join(".dockerignore"))?;

        let unpacked = archive::write(&builder, &context, PROGRAM, &[host], &work.path().join("image.tar"))?;
        check_platforms(&builder, work.path(), &context)?;
        broker.run(&unpacked.join(host.processor()), PROGRAM).await
    })
}

/// Checks that a multi-platform image holds the right program for each architecture. The programs are placeholders containing
/// the architecture's name, because not every machine has a cross-compiler.
fn check_platforms(builder: &Builder, work: &Path, context: &Path) -> anyhow::Result<()> {
    let platforms = Platform::value_variants();
    for processor in platforms.iter().map(|platform| platform.processor()) {
        let programs = context.join("target/image").join(processor);
        fs::create_dir_all(&programs)?;
        fs::write(programs.join(PROGRAM), processor)?;
    }
    // A rebuild must replace an earlier image of the same name, which was first for one platform and is then for several.
    builder.build(platforms, context, PROGRAM, &name(PROGRAM, env!("CARGO_PKG_VERSION")))?;
    archive::write(builder, context, PROGRAM, platforms, &work.join("all.tar")).map(drop)
}
