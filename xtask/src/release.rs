//! Writes the files of a release: crates, packages for npm and PyPI, archives, images, charts, site and checksums. It uploads nothing.
//!
//! Each platform's files are built on a machine of that platform. One Linux machine then collects them, and adds the shared files.

mod crates;
mod hidden;
pub(crate) mod packages;
pub(crate) mod publish;
pub(crate) mod trial;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use clap::ValueEnum;

use crate::dist::Build;
use crate::image::Platform;
use crate::target::Target;
use crate::{dist, image, pre_release, site, tree};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CHECKSUMS: &str = "SHA256SUMS";

/// Arguments of `cargo xtask release`.
#[derive(Debug, clap::Args)]
pub(crate) struct Release {
    /// Pack the program of `cargo build`, to try a release without waiting for an optimised build; writes no images
    #[arg(long)]
    debug: bool,
    /// Leave out the checks of `cargo xtask pre-release`, to go on after a run that passed them on this commit and then failed
    #[arg(long)]
    no_checks: bool,
    /// Write only this part, and run no checks
    #[arg(long, value_enum, value_name = "PART")]
    only: Option<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// This machine's archive, wheel and npm package, and on Linux the programs of its images. It deletes the files of an earlier run
    Platform,
    /// The crates, libraries, charts, site, images and checksums. It needs Linux, and the platforms' files in target/dist
    Shared,
}

impl Release {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let includes = |part| self.only.is_none_or(|only| only == part);
        if includes(Part::Shared) {
            site::require_mdbook()?;
        }
        if self.only.is_none() && !self.no_checks {
            pre_release::run_all()?;
        }
        if includes(Part::Platform) {
            write_platform(Build::new(self.debug))?;
        }
        if includes(Part::Shared) {
            write_shared(Build::new(self.debug))?;
        }
        println!("{}", folder().display());
        Ok(())
    }
}

fn write_platform(build: Build) -> anyhow::Result<()> {
    let out = emptied(folder())?;
    let programs = emptied(image_programs())?.join(Platform::host().processor());
    let staging = sagamesh_testkit::scratch::dir("release")?;
    packages::write_platform(&dist::write(build, staging.path(), &out)?, &out)?;
    if build == Build::Optimised && Target::HOST.is_linux() {
        for name in image::PROGRAMS {
            fs::copy(image::program(name)?, tree::with_folder(programs.join(name))?)?;
        }
    }
    Ok(())
}

fn write_shared(build: Build) -> anyhow::Result<()> {
    let out = folder();
    let scratch = sagamesh_testkit::scratch::dir("release")?;
    let staging = scratch.path();
    let pack = |name: &str| dist::pack(staging, name, &out, build == Build::Debug);

    let prefix = emptied(staging.join("archive"))?;
    unpack(&out.join(format!("{}.tar.gz", dist::name(build))), &prefix)
        .context("cannot unpack this machine's archive, which `--only platform` writes")?;
    packages::write_shared(&prefix, &out)?;
    dist::package_charts(&out)?;
    write_images(&out)?;

    // `cargo publish` takes sources and no `.crate` file, so the release has both.
    let sources = format!("sagamesh-{VERSION}-crates");
    crates::stage(&staging.join(&sources))?;
    for file in crates::package(&staging.join(&sources), &staging.join("target"))? {
        fs::copy(&file, out.join(file.file_name().unwrap_or_default()))?;
    }
    pack(&sources)?;

    let manual = format!("sagamesh-{VERSION}-site");
    site::build(&prefix.join("bin/meshctl"), &staging.join(&manual))?;
    pack(&manual)?;

    let files = file_names(&out)?.into_iter().filter(|name| name != CHECKSUMS);
    let checksums = tree::output(Command::new("sha256sum").args(files).current_dir(&out))?;
    Ok(fs::write(out.join(CHECKSUMS), checksums)?)
}

/// Writes each program's images, for the processors whose programs have been built.
fn write_images(out: &Path) -> anyhow::Result<()> {
    let folders =
        Platform::value_variants().iter().map(|&platform| (platform, image_programs().join(platform.processor())));
    let folders: Vec<_> = folders.filter(|(_, folder)| folder.is_dir()).collect();
    if folders.is_empty() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for name in image::PROGRAMS {
        let built: Vec<_> = folders.iter().map(|(platform, folder)| (*platform, folder.join(name))).collect();
        runtime.block_on(image::archive(name, &built, out))?;
    }
    Ok(())
}

/// The folder with the static programs of the images, in a subfolder for each processor. They are not published as files.
fn image_programs() -> PathBuf {
    tree::target().join("dist/image-programs")
}

fn unpack(archive: &Path, into: &Path) -> anyhow::Result<()> {
    tree::run(Command::new("tar").args(["--extract", "--strip-components=1", "--file"]).arg(archive).current_dir(into))
}

/// The folder with the files of this release.
fn folder() -> PathBuf {
    tree::target().join("dist").join(VERSION)
}

fn emptied(folder: PathBuf) -> anyhow::Result<PathBuf> {
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

fn file_names(folder: &Path) -> anyhow::Result<Vec<String>> {
    let names = fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<anyhow::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}
