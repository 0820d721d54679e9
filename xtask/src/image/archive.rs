//! Writes a program's image as an OCI archive, and checks the archive against what the charts rely on.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use sagamesh_testkit::install;
use serde_json::{Value, json};

use super::builder::{Builder, without_daemon};
use super::layout::Layout;
use super::platform::Platform;
use super::{lay_out, name};
use crate::tree;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The user that the charts run containers as.
pub(super) const USER: &str = "65532:65532";
/// Every file in an image, with its mode.
const FILES: [&str; 2] = ["555 ./app", "555 ./etc/ssl/certs/ca-certificates.crt"];

/// The name of the file in a release that holds a program's images.
pub(crate) fn archive_name(program: &str) -> String {
    format!("sagamesh-{VERSION}-image-{program}.tar")
}

/// Writes the images of a static program, which is `built` for each of some platforms, to the folder `out`.
pub(crate) async fn archive(program: &str, built: &[(Platform, PathBuf)], out: &Path) -> anyhow::Result<()> {
    let work = sagamesh_testkit::scratch::dir("image")?;
    let builder = without_daemon(install::buildah().await?, work.path())?;
    let context = work.path().join("context");
    built.iter().try_for_each(|(platform, file)| lay_out(&context, program, *platform, file, ""))?;
    let platforms = Vec::from_iter(built.iter().map(|(platform, _)| *platform));
    write(&builder, &context, program, &platforms, &out.join(archive_name(program))).map(drop)
}

/// Builds the images of a program that is in the build context, and writes them to `file`. Returns a folder beside the context.
/// For each processor, that has a folder with the files that a container sees.
pub(super) fn write(
    builder: &Builder,
    context: &Path,
    program: &str,
    platforms: &[Platform],
    file: &Path,
) -> anyhow::Result<PathBuf> {
    let name = name(program, VERSION);
    builder.build(platforms, context, program, &name)?;
    builder.push(platforms, &name, Some(&format!("oci-archive:{}:{name}", file.display())))?;

    let unpacked = context.with_file_name(file.file_stem().unwrap_or_default());
    let layout = unpacked.join("layout");
    fs::create_dir_all(&layout)?;
    tree::output(Command::new("tar").arg("-xf").arg(file).arg("-C").arg(&layout))?;
    let layout = Layout::new(layout);
    let mut found = Vec::new();
    for image in layout.images()? {
        let processor = layout.config(&image)?["architecture"].as_str().unwrap_or_default().to_owned();
        let root = unpacked.join(&processor);
        check(&layout, &image, program, &root)?;
        let built = context.join("target/image").join(&processor).join(program);
        ensure!(fs::read(root.join("app"))? == fs::read(built)?, "the image for {processor} has another program");
        found.push(processor);
    }
    found.sort();
    ensure!(found.iter().eq(platforms.iter().map(|platform| platform.processor())), "the images are for {found:?}");
    Ok(unpacked)
}

/// Unpacks the image and checks that it contains only the program and the CA bundle, and runs the program unprivileged.
fn check(layout: &Layout, image: &Value, program: &str, root: &Path) -> anyhow::Result<()> {
    let config = layout.config(image)?;
    let config = &config["config"];
    ensure!(config["User"] == USER, "the image runs as {}, the charts as {USER}", config["User"]);
    ensure!(config["Entrypoint"] == json!(["/app"]) && config["Cmd"].is_null(), "it starts {config}");
    ensure!(config["Labels"]["org.opencontainers.image.title"] == program, "its labels are {}", config["Labels"]);
    layout.unpack(image, root)?;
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
