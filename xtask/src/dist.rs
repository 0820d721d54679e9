//! Builds the release archive: `meshctl`, packaged charts, completions, licence, and the sources and packed libraries that projects
//! created by `meshctl init` depend on.

pub(crate) mod libraries;
pub(crate) mod programs;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use sagamesh_testkit::install::{self, HelmMajor};

use crate::portable::Target;
use crate::tree::{self, with_folder};
use programs::Build;

/// The installable charts; `mesh-common` is a library chart that they include.
pub(crate) const CHARTS: [&str; 3] = ["helm/mesh", "helm/service", "helm/shop"];
/// Each shell with the file that it looks for, under a prefix such as `/usr/local`.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/meshctl"),
    ("zsh", "share/zsh/site-functions/_meshctl"),
    ("fish", "share/fish/vendor_completions.d/meshctl.fish"),
];

/// Arguments of `cargo xtask dist`.
#[derive(Debug, clap::Args)]
pub(crate) struct Dist {
    /// Pack the programs of `cargo build`, to try the archive without waiting for a release build
    #[arg(long)]
    debug: bool,
    /// The folder for the archive and its checksum [default: target/dist]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

impl Dist {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let staging = sagamesh_testkit::scratch::dir("dist")?;
        let name = stage(staging.path(), Build::for_this_machine(self.debug))?;
        let out = std::path::absolute(self.out.clone().unwrap_or_else(|| tree::target().join("dist")))?;
        let file = pack(staging.path(), &name, &out, self.debug)?;
        let checksum = tree::output(Command::new("sha256sum").arg(&file).current_dir(&out))?;
        fs::write(out.join(format!("{file}.sha256")), checksum)?;
        println!("{}", out.join(file).display());
        Ok(())
    }
}

/// Writes the contents of this machine's archive to a folder in `staging`, and returns its name.
pub(crate) fn stage(staging: &Path, build: Build) -> anyhow::Result<String> {
    let name = name(build);
    let prefix = staging.join(&name);
    // Run the quick steps first, so that they fail before the long build.
    stage_data(&prefix)?;
    programs::install(&["meshctl"], &prefix.join("bin"), build)?;
    libraries::pack(&prefix)?;
    for (shell, file) in COMPLETIONS {
        let script = tree::output(Command::new(prefix.join("bin/meshctl")).args(["completions", shell]))?;
        fs::write(with_folder(prefix.join(file))?, script)?;
    }
    Ok(name)
}

/// Does the same for another platform, with the data of the archive in `own`.
pub(crate) fn stage_foreign(staging: &Path, own: &str, target: Target) -> anyhow::Result<String> {
    let name = name(Build::Release(target));
    tree::run(Command::new("cp").args(["-a", own, &name]).current_dir(staging))?;
    let bin = staging.join(&name).join("bin");
    fs::remove_dir_all(&bin)?;
    programs::install(&["meshctl"], &bin, Build::Release(target))?;
    Ok(name)
}

/// The name of the archive's top folder.
pub(crate) fn name(build: Build) -> String {
    let suffix = if build == Build::Debug { "-debug" } else { "" };
    format!("sagamesh-{}-{}{suffix}", env!("CARGO_PKG_VERSION"), build.target().archive())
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

/// Packs the folder `name` of `staging` into a file in `out`, and returns the name of that file.
pub(crate) fn pack(staging: &Path, name: &str, out: &Path, quickly: bool) -> anyhow::Result<String> {
    let file = format!("{name}.tar.gz");
    let archive = with_folder(out.join(&file))?;
    let mut tar = Command::new("tar");
    tar.args(["--use-compress-program", if quickly { "gzip --fast" } else { "gzip" }]);
    tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=go=rX"]);
    tree::output(tar.arg("--file").arg(&archive).arg(name).current_dir(staging))?;
    Ok(file)
}
