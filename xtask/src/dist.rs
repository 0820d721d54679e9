//! Builds the release archive: `meshctl`, packaged charts, completions, licence, and the sources and packed libraries that projects
//! created by `meshctl init` depend on.

pub(crate) mod libraries;
mod meshctl;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use sagamesh_testkit::install::{self, HelmMajor};

use crate::target::Target;
use crate::tree::{self, with_folder};
pub(crate) use meshctl::Build;

/// The installable charts; `mesh-common` is a library chart that they include.
pub(crate) const CHARTS: [&str; 3] = ["helm/mesh", "helm/service", "helm/shop"];
/// Each shell with the file that it looks for, under a prefix such as `/usr/local`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/meshctl"),
    ("zsh", "share/zsh/site-functions/_meshctl"),
    ("fish", "share/fish/vendor_completions.d/meshctl.fish"),
];

/// Writes this machine's archive and wheel to `out`. Returns the folder in `staging` that has the contents of the archive.
pub(crate) fn write(build: Build, staging: &Path, out: &Path) -> anyhow::Result<PathBuf> {
    let name = name(build);
    let prefix = staging.join(&name);
    // Run the quick steps first, so that they fail before the long build.
    stage_data(&prefix)?;
    meshctl::build(build, &prefix, out)?;
    libraries::pack(&prefix)?;
    for (shell, file) in COMPLETIONS {
        let script = tree::output(Command::new(prefix.join("bin/meshctl")).args(["completions", shell]))?;
        fs::write(with_folder(prefix.join(file))?, script)?;
    }
    pack(staging, &name, out, build == Build::Debug)?;
    Ok(prefix)
}

/// The name of the archive's top folder.
pub(crate) fn name(build: Build) -> String {
    let suffix = if build == Build::Debug { "-debug" } else { "" };
    format!("sagamesh-{}-{}{suffix}", env!("CARGO_PKG_VERSION"), Target::HOST.archive())
}

/// Writes the contents of the archive that need no program.
pub(crate) fn stage_data(prefix: &Path) -> anyhow::Result<()> {
    copy_sources(&prefix.join("share/sagamesh/source"))?;
    fs::copy(tree::root().join("LICENSE"), prefix.join("LICENSE")).context("cannot copy LICENSE")?;
    package_charts(&prefix.join("share/sagamesh/charts"))
}

/// Copies the whole workspace, since Cargo needs every member's manifest to use any of them. Copies only files that git tracks,
/// so that keys and other stray files stay out.
pub(crate) fn copy_sources(into: &Path) -> anyhow::Result<()> {
    let root = tree::root();
    for path in &tree::tracked()? {
        let from = root.join(path);
        let to = with_folder(into.join(path))?;
        let copied = match fs::read_link(&from) {
            Ok(target) => std::os::unix::fs::symlink(target, to),
            Err(_) => fs::copy(&from, to).map(drop),
        };
        copied.with_context(|| format!("cannot copy {path}, which git tracks"))?;
    }
    Ok(())
}

pub(crate) fn package_charts(into: &Path) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut helm = Command::new(runtime.block_on(install::helm(HelmMajor::Four))?);
    tree::output(helm.arg("package").args(CHARTS).arg("--destination").arg(into).current_dir(tree::root())).map(drop)
}

/// Packs the folder `name` of `staging` into `NAME.tar.gz` in `out`.
pub(crate) fn pack(staging: &Path, name: &str, out: &Path, quickly: bool) -> anyhow::Result<()> {
    let archive = with_folder(out.join(format!("{name}.tar.gz")))?;
    // The flags are those of GNU tar, which Homebrew installs as `gtar`.
    let mut tar = Command::new(if Target::HOST.is_linux() { "tar" } else { "gtar" });
    tar.args(["--use-compress-program", if quickly { "gzip --fast" } else { "gzip" }]);
    tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=go=rX"]);
    tree::output(tar.arg("--file").arg(&archive).arg(name).current_dir(staging)).map(drop)
}
