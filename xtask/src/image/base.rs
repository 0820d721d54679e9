//! Stands in for the base images of Node.js and Python, which only a registry has.
//!
//! The image is nearly empty, and gets this machine's system folders and interpreters as mounts. So it cannot show
//! that a real base image lacks a system package.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use sagamesh_testkit::install;

use super::builder::Builder;
use super::ca_bundle;
use crate::tree::{self, with_folder};

pub(super) const NAME: &str = "localhost/sagamesh/base:trial";
const SYSTEM: [&str; 4] = ["/usr", "/bin", "/lib", "/lib64"];
const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Builds the image in the folder `work`, and returns the folders to mount into it.
pub(super) async fn build(builder: &Builder, work: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let root = work.join("root");
    let inside = |path: &Path| with_folder(root.join(path.strip_prefix("/")?));
    let python = tree::output(Command::new("python3").args(["-c", "import sys; print(sys.executable)"]))?;
    let python = Path::new(python.trim()).canonicalize()?;
    let node = install::node().await?.canonicalize()?;
    symlink(&python, inside("/opt/bin/python".as_ref())?)?;

    let installations = [&python, &node].into_iter().filter_map(|program| program.ancestors().nth(2));
    let outside_the_system = installations.filter(|folder| !folder.starts_with("/usr"));
    let mut shared = Vec::new();
    for folder in SYSTEM.into_iter().map(Path::new).filter(|folder| folder.exists()).chain(outside_the_system) {
        if let Ok(target) = fs::read_link(folder) {
            symlink(target, inside(folder)?)?;
        } else {
            fs::create_dir_all(inside(folder)?)?;
            shared.push(folder.to_owned());
        }
    }
    fs::write(inside(CA_BUNDLE.as_ref())?, ca_bundle()?)?;
    fs::write(root.join("etc/passwd"), "root:x:0:0::/root:/bin/sh\n")?;
    for folder in ["proc", "tmp"] {
        fs::create_dir_all(root.join(folder))?;
    }
    fs::set_permissions(root.join("tmp"), Permissions::from_mode(0o1777))?;

    let npm = node.parent().context("Node.js is in no folder")?.display();
    let variables = format!("PATH=/opt/bin:{npm}:/usr/bin:/bin NODE_EXTRA_CA_CERTS={CA_BUNDLE} PIP_CERT={CA_BUNDLE}");
    fs::write(work.join("Dockerfile"), format!("FROM scratch\nCOPY root /\nENV {variables}\n"))?;
    builder.run(&["build", "--quiet", "--tag", NAME, &work.to_string_lossy()])?;
    Ok(shared)
}
