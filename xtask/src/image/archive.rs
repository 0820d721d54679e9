//! Writes a program's image as an OCI archive, and checks the archive against what the charts rely on.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use serde_json::json;
use testkit::install;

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

/// The name of the file in a release that holds a program's image for this machine.
pub(crate) fn archive_name(program: &str) -> String {
    format!("sagamesh-{VERSION}-image-{program}-{}.tar", Platform::host().processor())
}

/// Writes the image of the static program `built` to the folder `out`, and returns the file.
pub(crate) async fn archive(program: &str, built: &Path, out: &Path) -> anyhow::Result<PathBuf> {
    let work = testkit::scratch::dir("image")?;
    let builder = without_daemon(install::buildah().await?, work.path())?;
    let context = work.path().join("context");
    lay_out(&context, program, Platform::host(), built, "")?;
    let file = out.join(archive_name(program));
    write(&builder, &context, program, &file)?;
    Ok(file)
}

/// Builds the image of a program that is in the build context, and writes it to `file`. Returns a folder beside the context, with
/// the files that a container sees.
pub(super) fn write(builder: &Builder, context: &Path, program: &str, file: &Path) -> anyhow::Result<PathBuf> {
    let host = [Platform::host()];
    let name = name(program, VERSION);
    builder.build(&host, context, program, &name)?;
    builder.push(&host, &name, Some(&format!("oci-archive:{}:{name}", file.display())))?;

    let layout = context.with_file_name("layout");
    fs::create_dir(&layout)?;
    tree::output(Command::new("tar").arg("-xf").arg(file).arg("-C").arg(&layout))?;
    let root = context.with_file_name("root");
    check(&Layout::new(layout), program, &root)?;
    Ok(root)
}

/// Unpacks the image and checks that it contains only the program and the CA bundle, and runs the program unprivileged.
fn check(image: &Layout, program: &str, root: &Path) -> anyhow::Result<()> {
    let [only] = image.images()?.try_into().map_err(|all| anyhow::anyhow!("one image was wanted: {all:?}"))?;
    let config = image.config(&only)?;
    ensure!(config["architecture"] == Platform::host().processor(), "the image is for {}", config["architecture"]);
    let config = &config["config"];
    ensure!(config["User"] == USER, "the image runs as {}, the charts as {USER}", config["User"]);
    ensure!(config["Entrypoint"] == json!(["/app"]) && config["Cmd"].is_null(), "it starts {config}");
    ensure!(config["Labels"]["org.opencontainers.image.title"] == program, "its labels are {}", config["Labels"]);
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
