//! Writes the packages for npm and PyPI: the two libraries, and `meshctl` as a built program, so that their users need no Rust.

mod platform;
mod runners;
pub(super) mod trial;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use testkit::install;

use super::{VERSION, emptied};
use crate::dist::{libraries, programs};
use crate::tree::{self, with_folder};
use platform::Platform;
use trial::Registry;

/// The name of `meshctl` in both registries, as in Cargo's.
const NAME: &str = "sagamesh-meshctl";
const SUMMARY: &str = "The command line of Sagamesh: creates, runs and operates event-driven services";
const README: &str = include_str!("packages/README.md.in");
const WHEEL_TOOLS: &str = "packaging==26.4\nwheel==0.48.0\n";

/// Arguments of `cargo xtask packages`.
#[derive(Debug, clap::Args)]
pub(crate) struct Packages {
    /// Pack the program of `cargo build`, to try the packages without waiting for a release build
    #[arg(long)]
    debug: bool,
    /// Pack this build for this machine, and build nothing
    #[arg(long, value_name = "FILE", conflicts_with = "debug")]
    meshctl: Option<PathBuf>,
    /// Then install from the files without Rust, and run a new project's demo and tests in each language, Jest and Vitest
    #[arg(long)]
    trial: bool,
}

impl Packages {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (out, prefix) = (emptied(tree::target().join("dist/packages"))?, testkit::scratch::dir("packages")?);
        libraries::pack(&prefix.path().join(libraries::FOLDER))?;
        match &self.meshctl {
            Some(built) => programs::strip(built, &with_folder(prefix.path().join("bin/meshctl"))?)?,
            None => programs::install(&["meshctl"], &prefix.path().join("bin"), self.debug)?,
        }
        write(prefix.path(), &out)?;
        println!("{}", out.display());
        if self.trial {
            [Registry::Npm, Registry::Pypi].into_iter().try_for_each(|registry| trial::run(registry, &out))?;
            let [npm_package, _] = libraries::files();
            runners::run(&out.join(npm_package), &prefix.path().join("bin/meshctl"))?;
        }
        Ok(())
    }
}

/// Writes all five files to `out`. `prefix` has `bin/meshctl` and the packed libraries.
pub(super) fn write(prefix: &Path, out: &Path) -> anyhow::Result<()> {
    let (platform, scratch) = (Platform::host()?, testkit::scratch::dir("packages")?);
    for file in libraries::files() {
        fs::copy(prefix.join(libraries::FOLDER).join(&file), out.join(file))?;
    }
    npm(platform, prefix, scratch.path(), out)?;
    wheel(platform, prefix, &scratch.path().join("wheel"), out)
}

/// The npm packages, each after those that it depends on.
pub(super) fn npm_names() -> anyhow::Result<[String; 3]> {
    Ok(["sagamesh".to_owned(), Platform::host()?.npm_package(NAME), NAME.to_owned()])
}

/// Copies `meshctl` to the folder `programs`, and the libraries that it gives to a new project to their place below `data`.
fn copy_program(prefix: &Path, programs: &Path, data: &Path) -> anyhow::Result<()> {
    fs::copy(prefix.join("bin/meshctl"), with_folder(programs.join("meshctl"))?)?;
    for file in libraries::files().map(|file| Path::new(libraries::FOLDER).join(file)) {
        fs::copy(prefix.join(&file), with_folder(data.join(file))?)?;
    }
    Ok(())
}

/// One package holds the program. The other has a launcher, and an optional dependency for each platform, of which npm installs one.
fn npm(platform: Platform, prefix: &Path, scratch: &Path, out: &Path) -> anyhow::Result<()> {
    let pack = |name: &str, mut manifest: Value| {
        let common =
            [("name", name), ("version", VERSION), ("description", SUMMARY), ("license", env!("CARGO_PKG_LICENSE"))];
        common.into_iter().for_each(|(key, value)| manifest[key] = value.into());
        let folder = scratch.join(name);
        fs::write(folder.join("package.json"), format!("{manifest:#}\n"))?;
        fs::write(folder.join("README.md"), README)?;
        fs::copy(tree::root().join("LICENSE"), folder.join("LICENSE"))?;
        libraries::npm_pack(&folder, out)
    };
    let own = platform.npm_package(NAME);
    copy_program(prefix, &scratch.join(&own).join("bin"), &scratch.join(&own))?;
    pack(&own, platform.npm_constraints())?;

    let launcher = with_folder(scratch.join(NAME).join("bin/meshctl"))?;
    fs::write(&launcher, include_str!("packages/meshctl.sh"))?;
    fs::set_permissions(launcher, fs::Permissions::from_mode(0o755))?;
    pack(NAME, json!({ "bin": { "meshctl": "bin/meshctl" }, "optionalDependencies": { own: VERSION } }))
}

/// An installer puts a wheel's `scripts` into the environment's `bin`, and its `data` into the environment itself.
fn wheel(platform: Platform, prefix: &Path, folder: &Path, out: &Path) -> anyhow::Result<()> {
    let part = |suffix: &str| folder.join(format!("{}-{VERSION}.{suffix}", NAME.replace('-', "_")));
    copy_program(prefix, &part("data/scripts"), &part("data/data"))?;
    fs::copy(tree::root().join("LICENSE"), with_folder(part("dist-info/licenses/LICENSE"))?)?;
    let metadata = format!(
        "Metadata-Version: 2.4\nName: {NAME}\nVersion: {VERSION}\nSummary: {SUMMARY}\nLicense-Expression: {}\n\
         License-File: LICENSE\nDescription-Content-Type: text/markdown\n\n{README}",
        env!("CARGO_PKG_LICENSE")
    );
    fs::write(part("dist-info/METADATA"), metadata)?;
    let tag = platform.wheel_tag(&prefix.join("bin/meshctl"))?;
    let about = format!("Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\nTag: py3-none-{tag}\n");
    fs::write(part("dist-info/WHEEL"), about)?;
    let tools =
        tokio::runtime::Builder::new_current_thread().build()?.block_on(install::python_packages(WHEEL_TOOLS))?;
    let mut pack = Command::new("python3");
    pack.args(["-m", "wheel", "pack", "--dest-dir"]).arg(out).arg(folder).env("PYTHONPATH", tools);
    tree::output(&mut pack).map(drop)
}
