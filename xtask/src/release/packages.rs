//! Writes the two libraries and the npm packages of `meshctl`, whose users need no Rust, and names the packages of npm and PyPI.

mod runners;
pub(super) mod trial;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value, json};

use super::{VERSION, emptied};
use crate::dist::{self, Build, libraries};
use crate::target::Target;
use crate::tree::{self, with_folder};
use trial::Registry;

/// The name of `meshctl` in both registries, as in Cargo's.
const NAME: &str = "sagamesh-meshctl";
const SUMMARY: &str = "The command line of Sagamesh: creates, runs and operates event-driven services";
const README: &str = include_str!("packages/README.md.in");

/// Arguments of `cargo xtask packages`.
#[derive(Debug, clap::Args)]
pub(crate) struct Packages {
    /// Pack the program of `cargo build`, to try the packages without waiting for a release build
    #[arg(long)]
    debug: bool,
    /// Then install from the files without Rust, and run a new project's demo and tests in each language, ts-jest and the lowest tsc
    #[arg(long)]
    trial: bool,
}

impl Packages {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let out = emptied(tree::target().join("dist/packages"))?;
        let staging = sagamesh_testkit::scratch::dir("packages")?;
        let prefix = dist::write(Build::new(self.debug), staging.path(), &out)?;
        write_platform(&prefix, &out)?;
        write_shared(&prefix, &out)?;
        println!("{}", out.display());
        if self.trial {
            trial::run(Registry::Npm, &out)?;
            trial::run(Registry::Pypi, &out)?;
            let [npm_package, _] = libraries::files();
            runners::run(&out.join(npm_package), &prefix.join("bin/meshctl"))?;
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

/// Writes the npm package of this machine's platform. `prefix` has its `bin/meshctl`, and the libraries that it gives to a new project.
pub(super) fn write_platform(prefix: &Path, out: &Path) -> anyhow::Result<()> {
    let package = sagamesh_testkit::scratch::dir("packages")?;
    let libraries = libraries::files().map(|file| Path::new(libraries::FOLDER).join(file));
    for file in libraries.into_iter().chain(["bin/meshctl".into()]) {
        fs::copy(prefix.join(&file), with_folder(package.path().join(file))?)?;
    }
    npm_pack(&Target::HOST.npm_package(NAME), Target::HOST.npm_constraints(), package.path(), out)
}

/// The npm packages of a release, each after those that it depends on.
pub(super) fn npm_names() -> Vec<String> {
    let platforms = Target::ALL.map(|target| target.npm_package(NAME));
    [&["sagamesh".to_owned()], &platforms[..], &[NAME.to_owned()]].concat()
}

/// The wheels of a release, each with its package and its platform tag.
pub(super) fn wheel_names() -> Vec<(&'static str, &'static str)> {
    let platforms = Target::ALL.map(|target| (NAME, target.wheel_tag()));
    [&[("sagamesh", "any")], &platforms[..]].concat()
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
