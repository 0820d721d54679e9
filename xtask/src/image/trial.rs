//! Builds an image with Buildah, which needs no daemon, checks it against what the charts rely on, and runs it.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use clap::ValueEnum;
use serde_json::json;
use testkit::install::{self, Tool};

use super::builder::{Builder, Known};
use super::container::{Broker, is_root};
use super::layout::Layout;
use super::platform::Platform;
use super::{Build, lay_out, link};
use crate::tree;

/// The checks apply to any service; this one needs no database.
const PROGRAM: &str = "notifications";
/// The user that the charts run containers as.
pub(super) const USER: &str = "65532:65532";
/// Every file in an image, with its mode.
const FILES: [&str; 2] = ["555 ./app", "555 ./etc/ssl/certs/ca-certificates.crt"];
/// The local name of the trial image.
const NAME: &str = "localhost/event-mesh/trial:trial";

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

        builder.build(&[host], &context, PROGRAM, NAME)?;
        let (image, root) = (work.path().join("image"), work.path().join("root"));
        builder.push(&[host], NAME, Some(&format!("oci:{}:latest", image.display())))?;
        check(&Layout::new(image), &root)?;
        check_platforms(&builder, work.path(), &context)?;
        broker.run(&root, PROGRAM).await
    })
}

/// Configures Buildah to work for any user, including root in a container. A non-root user becomes root in a new user namespace.
pub(super) fn without_daemon(buildah: Tool, work: &Path) -> anyhow::Result<Builder> {
    let settings = work.join(".config/containers");
    fs::create_dir_all(&settings)?;
    fs::write(settings.join("policy.json"), json!({ "default": [{ "type": "insecureAcceptAnything" }] }).to_string())?;
    let storage = settings.join("storage.conf");
    let (images, running) = (work.join("images"), work.join("running"));
    fs::write(&storage, format!("[storage]\ndriver = \"vfs\"\ngraphroot = {images:?}\nrunroot = {running:?}\n"))?;
    let (home, is_root) = (work.to_owned(), is_root(work)?);
    Ok(Builder::called(Known::Buildah, move || {
        let mut command = buildah.command();
        if !is_root {
            let program = std::mem::replace(&mut command, Command::new("unshare"));
            command.arg("--map-root-user").arg(program.get_program());
            command.envs(program.get_envs().filter_map(|(name, value)| Some((name, value?))));
        }
        command.env("HOME", &home).env("CONTAINERS_STORAGE_CONF", &storage).env("BUILDAH_ISOLATION", "chroot");
        command
    }))
}

/// Unpacks the image and checks that it contains only the program and the CA bundle, and runs the program unprivileged.
fn check(image: &Layout, root: &Path) -> anyhow::Result<()> {
    let [only] = image.images()?.try_into().map_err(|all| anyhow::anyhow!("one image was wanted: {all:?}"))?;
    let config = image.config(&only)?;
    ensure!(config["architecture"] == Platform::host().processor(), "the image is for {}", config["architecture"]);
    let config = &config["config"];
    ensure!(config["User"] == USER, "the image runs as {}, the charts as {USER}", config["User"]);
    ensure!(config["Entrypoint"] == json!(["/app"]) && config["Cmd"].is_null(), "it starts {config}");
    ensure!(config["Labels"]["org.opencontainers.image.title"] == PROGRAM, "its labels are {}", config["Labels"]);
    image.unpack(&only, root)?;
    let mut find = Command::new("find");
    let found = tree::output(find.args([".", "-type", "f", "-printf", "%m %p\n"]).current_dir(root))?;
    let mut files: Vec<&str> = found.lines().collect();
    files.sort_unstable();
    ensure!(files == FILES, "the image holds {files:?}");
    let mut find = Command::new("find");
    let closed =
        tree::output(find.args([".", "-mindepth", "1", "-type", "d", "!", "-perm", "-o=rx"]).current_dir(root))?;
    ensure!(closed.is_empty(), "the image's user cannot enter these folders:\n{closed}");
    Ok(())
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
