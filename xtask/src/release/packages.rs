//! Writes the packages for npm and PyPI: the two libraries, and `meshctl` as a built program, so that their users need no Rust.

mod runners;
pub(super) mod trial;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use sagamesh_testkit::install;
use serde_json::{Value, json};

use super::{VERSION, emptied};
use crate::dist::libraries;
use crate::dist::programs::{self, Build};
use crate::portable::Target;
use crate::tree::{self, with_folder};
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
    /// Then install from the files without Rust, and run a new project's demo and tests in each language, ts-jest and the lowest tsc
    #[arg(long)]
    trial: bool,
}

impl Packages {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let out = emptied(tree::target().join("dist/packages"))?;
        let prefix = sagamesh_testkit::scratch::dir("packages")?;
        match &self.meshctl {
            Some(built) => programs::strip(built, &with_folder(prefix.path().join("bin/meshctl"))?)?,
            None => programs::install(&["meshctl"], &prefix.path().join("bin"), Build::for_this_machine(self.debug))?,
        }
        libraries::pack(prefix.path())?;
        write_shared(prefix.path(), &out)?;
        write(Target::HOST, prefix.path(), &out)?;
        println!("{}", out.display());
        if self.trial {
            [Registry::Npm, Registry::Pypi].into_iter().try_for_each(|registry| trial::run(registry, &out))?;
            let [npm_package, _] = libraries::files();
            runners::run(&out.join(npm_package), &prefix.path().join("bin/meshctl"))?;
        }
        Ok(())
    }
}

/// Writes the packages that are the same on every platform: the libraries, which are packed below `prefix`, and npm's launcher.
///
/// The launcher has an optional dependency for each platform, of which npm installs one.
pub(super) fn write_shared(prefix: &Path, out: &Path) -> anyhow::Result<()> {
    for file in libraries::files() {
        fs::copy(prefix.join(libraries::FOLDER).join(&file), out.join(file))?;
    }
    let folder = sagamesh_testkit::scratch::dir("launcher")?;
    let launcher = with_folder(folder.path().join("bin/meshctl"))?;
    fs::write(&launcher, include_str!("packages/meshctl.sh"))?;
    fs::set_permissions(launcher, fs::Permissions::from_mode(0o755))?;
    let platforms = Value::from_iter(Target::ALL.map(|target| (target.npm_package(NAME), VERSION)));
    let manifest = json!({ "bin": { "meshctl": "bin/meshctl" }, "optionalDependencies": platforms });
    npm_pack(NAME, manifest, folder.path(), out)
}

/// Writes the npm package and the wheel of one platform. `prefix` has its `bin/meshctl`, and the packed libraries.
pub(super) fn write(target: Target, prefix: &Path, out: &Path) -> anyhow::Result<()> {
    let scratch = sagamesh_testkit::scratch::dir("packages")?;
    let npm = scratch.path().join("npm");
    copy_program(prefix, &npm.join("bin"), &npm)?;
    npm_pack(&target.npm_package(NAME), target.npm_constraints(), &npm, out)?;
    wheel(target, prefix, &scratch.path().join("wheel"), out)
}

/// The npm packages of a release, each after those that it depends on.
pub(super) fn npm_names() -> Vec<String> {
    let platforms = Target::ALL.map(|target| target.npm_package(NAME));
    [&["sagamesh".to_owned()], &platforms[..], &[NAME.to_owned()]].concat()
}

/// The wheels of a release, each with its package and its platform tag.
pub(super) fn wheel_names() -> Vec<(&'static str, String)> {
    let platforms = Target::ALL.map(|target| (NAME, target.wheel_tag()));
    [&[("sagamesh", "any".to_owned())], &platforms[..]].concat()
}

/// Copies `meshctl` to the folder `programs`, and the libraries that it gives to a new project to their place below `data`.
fn copy_program(prefix: &Path, programs: &Path, data: &Path) -> anyhow::Result<()> {
    fs::copy(prefix.join("bin/meshctl"), with_folder(programs.join("meshctl"))?)?;
    for file in libraries::files().map(|file| Path::new(libraries::FOLDER).join(file)) {
        fs::copy(prefix.join(&file), with_folder(data.join(file))?)?;
    }
    Ok(())
}

/// Completes the package in `folder`, and packs it.
fn npm_pack(name: &str, mut manifest: Value, folder: &Path, out: &Path) -> anyhow::Result<()> {
    let common =
        [("name", name), ("version", VERSION), ("description", SUMMARY), ("license", env!("CARGO_PKG_LICENSE"))];
    common.into_iter().for_each(|(key, value)| manifest[key] = value.into());
    fs::write(folder.join("package.json"), format!("{manifest:#}\n"))?;
    fs::write(folder.join("README.md"), README)?;
    fs::copy(tree::root().join("LICENSE"), folder.join("LICENSE"))?;
    libraries::npm_pack(folder, out)
}

/// An installer puts a wheel's `scripts` into the environment's `bin`, and its `data` into the environment itself.
fn wheel(target: Target, prefix: &Path, folder: &Path, out: &Path) -> anyhow::Result<()> {
    let part = |suffix: &str| folder.join(format!("{}-{VERSION}.{suffix}", NAME.replace('-', "_")));
    copy_program(prefix, &part("data/scripts"), &part("data/data"))?;
    fs::copy(tree::root().join("LICENSE"), with_folder(part("dist-info/licenses/LICENSE"))?)?;
    let metadata = format!(
        "Metadata-Version: 2.4\nName: {NAME}\nVersion: {VERSION}\nSummary: {SUMMARY}\nLicense-Expression: {}\n\
         License-File: LICENSE\nDescription-Content-Type: text/markdown\n\n{README}",
        env!("CARGO_PKG_LICENSE")
    );
    fs::write(part("dist-info/METADATA"), metadata)?;
    let tag = target.wheel_tag_of(&prefix.join("bin/meshctl"))?;
    let about = format!("Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\nTag: py3-none-{tag}\n");
    fs::write(part("dist-info/WHEEL"), about)?;
    let tools =
        tokio::runtime::Builder::new_current_thread().build()?.block_on(install::python_packages(WHEEL_TOOLS))?;
    let mut pack = Command::new("python3");
    pack.args(["-m", "wheel", "pack", "--dest-dir"]).arg(out).arg(folder).env("PYTHONPATH", tools);
    tree::output(&mut pack).map(drop)
}
