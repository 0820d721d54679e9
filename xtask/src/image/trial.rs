//! Builds an image with Buildah, which needs no daemon, checks it against what the charts rely on, and runs it.

use std::fs;
use std::path::Path;

use anyhow::ensure;
use clap::ValueEnum;
use testkit::install;

use super::builder::{Builder, without_daemon};
use super::container::Broker;
use super::layout::Layout;
use super::platform::Platform;
use super::{Build, archive, lay_out, link};
use crate::tree;

/// The checks apply to any service; this one needs no database.
const PROGRAM: &str = "notifications";

pub(super) fn run() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let work = testkit::scratch::dir("image")?;
        let builder = without_daemon(install::buildah().await?, work.path())?;
        let host = Platform::host();
        let built = link(PROGRAM, host, Build::Trial)?;
        let broker = Broker::start().await?;
        let context = work.path().join("context");
        lay_out(&context, PROGRAM, host, &built, &broker.authority()?)?;
        fs::copy(tree::root().join(".dockerignore"), context.join(".dockerignore"))?;

        let root = archive::write(&builder, &context, PROGRAM, &work.path().join("image.tar"))?;
        check_platforms(&builder, work.path(), &context)?;
        broker.run(&root, PROGRAM).await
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
    let (all, pushed) = ("localhost/event-mesh/trial:all", work.join("all"));
    // A rebuild must replace an earlier image of the same name, whether single-platform or multi-platform.
    for platforms in [&platforms[..1], platforms, platforms] {
        builder.build(platforms, context, PROGRAM, all)?;
    }
    builder.push(platforms, all, Some(&format!("oci:{}:latest", pushed.display())))?;
    let pushed = Layout::new(pushed);
    let mut found = Vec::new();
    for image in pushed.images()? {
        let processor = pushed.config(&image)?["architecture"].as_str().unwrap_or_default().to_owned();
        let root = work.join(&processor);
        pushed.unpack(&image, &root)?;
        ensure!(
            fs::read_to_string(root.join("app"))? == processor,
            "the image for {processor} contains another architecture's program"
        );
        found.push(processor);
    }
    found.sort();
    let expected: Vec<&str> = platforms.iter().map(|platform| platform.processor()).collect();
    ensure!(found == expected, "the images are for {found:?}");
    Ok(())
}
