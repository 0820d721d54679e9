//! Writes every file of a release: crates, packages for npm and PyPI, archive, images, charts, site and checksums. It uploads nothing.

mod crates;
mod hidden;
pub(crate) mod packages;
pub(crate) mod publish;
pub(crate) mod trial;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::dist::programs::Build;
use crate::portable::Target;
use crate::{dist, image, pre_release, site, tree};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CHECKSUMS: &str = "SHA256SUMS";

/// Arguments of `cargo xtask release`.
#[derive(Debug, clap::Args)]
pub(crate) struct Release {
    /// Pack the programs of `cargo build`, to try a release without waiting for an optimised build; writes no images, and nothing for other
    /// platforms
    #[arg(long)]
    debug: bool,
    /// Leave out the checks of `cargo xtask pre-release`, to go on after a run that passed them on this commit and then failed
    #[arg(long)]
    no_checks: bool,
}

impl Release {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        site::require_mdbook()?;
        if !self.debug {
            image::require_compilers()?;
        }
        if !self.no_checks {
            pre_release::run_all()?;
        }
        let out = emptied(folder())?;
        let scratch = sagamesh_testkit::scratch::dir("release")?;
        let staging = scratch.path();
        let pack = |name: &str| dist::pack(staging, name, &out, self.debug);

        // `cargo publish` takes sources and no `.crate` file, so the release has both.
        let sources = format!("sagamesh-{VERSION}-crates");
        crates::stage(&staging.join(&sources))?;
        for file in crates::package(&staging.join(&sources), &staging.join("target"))? {
            fs::copy(&file, out.join(file.file_name().unwrap_or_default()))?;
        }
        pack(&sources)?;
        dist::package_charts(&out)?;

        let archive = dist::stage(staging, Build::for_this_machine(self.debug))?;
        pack(&archive)?;
        packages::write_shared(&staging.join(&archive), &out)?;
        packages::write(Target::HOST, &staging.join(&archive), &out)?;
        if !self.debug {
            for target in Target::ALL.into_iter().filter(|target| *target != Target::HOST) {
                let foreign = dist::stage_foreign(staging, &archive, target)?;
                pack(&foreign)?;
                packages::write(target, &staging.join(foreign), &out)?;
            }
            write_images(&out)?;
        }
        let manual = format!("sagamesh-{VERSION}-site");
        site::build(&staging.join(archive).join("bin/meshctl"), &staging.join(&manual))?;
        pack(&manual)?;

        let checksums = tree::output(Command::new("sha256sum").args(file_names(&out)?).current_dir(&out))?;
        fs::write(out.join(CHECKSUMS), checksums)?;
        println!("{}", out.display());
        Ok(())
    }
}

fn write_images(out: &Path) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for program in image::PROGRAMS {
        let built = image::portable_programs(program)?;
        runtime.block_on(image::archive(program, &built, out))?;
    }
    Ok(())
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
