//! Tries the files of a release as a new user would: installs `meshctl`, creates a project, and runs its demo and its tests.
//!
//! The user's commands see an empty folder in place of the checkout. Their Cargo has a local source in place of the public
//! registry, with the release's crates and the third-party crates of our lock file.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::json;

use super::packages::trial::{self as without_rust, Registry};
use super::{CHECKSUMS, VERSION, emptied, hidden, unpack};
use crate::target::Target;
use crate::tree;

const INSTALL: [&str; 3] = ["install", "--locked", "--debug"];

/// Arguments of `cargo xtask try-release`.
#[derive(Debug, clap::Args)]
pub(crate) struct TryRelease {
    /// Where to install from
    #[arg(value_enum, default_values = ["npm", "pypi", "registry", "archive", "git"])]
    sources: Vec<Source>,
    /// Keep the compiled dependencies for the next run in this folder, outside the checkout [default: a temporary one]
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Source {
    /// The release's npm packages, without Rust
    Npm,
    /// The release's wheels, without Rust
    Pypi,
    /// The release's crates
    Registry,
    /// The release's archive
    Archive,
    /// A clone of the checkout's last commit
    Git,
}

impl TryRelease {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let release = super::folder();
        let checksums = fs::read_to_string(release.join(CHECKSUMS)).context("run `cargo xtask release` first")?;
        tree::run(Command::new("sha256sum").args(["--check", "--quiet", CHECKSUMS]).current_dir(&release))?;
        let scratch = sagamesh_testkit::scratch::dir("try-release")?;
        let cache = self.cache.as_deref().unwrap_or(scratch.path()).join("try-release");
        fs::create_dir_all(&cache)?;
        let cache = cache.canonicalize()?;
        ensure!(!cache.starts_with(tree::root()), "--cache must be outside the checkout, which the trial hides");
        for source in &self.sources {
            let install = match source {
                Source::Npm | Source::Pypi => {
                    without_rust::run(
                        if matches!(source, Source::Npm) { Registry::Npm } else { Registry::Pypi },
                        &release,
                    )?;
                    continue;
                }
                Source::Registry => User::install_crates,
                Source::Archive => User::install_archive,
                Source::Git => User::install_clone,
            };
            fill_registry(&cache.join("registry"), &release, &checksums)?;
            let user = User::new(&cache)?;
            user.try_meshctl(&install(&user, &release)?)?;
            println!("{source:?}: a new project's demo and tests passed");
        }
        Ok(())
    }
}

/// Writes a registry in the unpacked form that Cargo calls a directory source.
fn fill_registry(registry: &Path, release: &Path, checksums: &str) -> anyhow::Result<()> {
    // This also removes our crates of an earlier run.
    tree::output(tree::cargo(&["vendor", "--locked", "--versioned-dirs", "--respect-source-config"]).arg(registry))?;
    let files = checksums.lines().filter_map(|line| line.split_once("  "));
    for (checksum, file) in files.filter(|(_, file)| file.ends_with(".crate")) {
        // Cargo assumes that a registry's crate never changes, and compiles it again only under another path.
        let folder = emptied(registry.join(checksum))?;
        unpack(&release.join(file), &folder)?;
        fs::write(folder.join(".cargo-checksum.json"), json!({ "package": checksum, "files": {} }).to_string())?;
    }
    Ok(())
}

/// A user who has Rust, and nothing of ours.
struct User {
    folder: PathBuf,
    /// Cargo's home, and the prefix that `meshctl` is installed under.
    prefix: PathBuf,
}

impl User {
    fn new(cache: &Path) -> anyhow::Result<Self> {
        let folder = emptied(cache.join("user"))?;
        let prefix = emptied(folder.join("cargo"))?;
        let mut config = format!(
            "source.crates-io.replace-with = 'local'\nsource.local.directory = {:?}\n\
             build.target-dir = {:?}\nbuild.incremental = false\nprofile.dev.debug = false\n",
            cache.join("registry"),
            cache.join("target"),
        );
        // With nothing optimised, the builds are shorter and share more.
        let ours: toml::Table = fs::read_to_string(tree::root().join("Cargo.toml"))?.parse()?;
        for package in ours["profile"]["dev"]["package"].as_table().into_iter().flat_map(toml::Table::keys) {
            config += &format!("profile.dev.package.{package:?} = {{ opt-level = 0, debug = false }}\n");
        }
        fs::write(prefix.join("config.toml"), config)?;
        Ok(Self { folder, prefix })
    }

    /// This and the next two install `meshctl`, and return how a new project then has to name the runtime.
    fn install_crates(&self, _release: &Path) -> anyhow::Result<String> {
        tree::run(self.command("cargo").args(INSTALL).arg("sagamesh-meshctl"))?;
        Ok(format!("version = {VERSION:?}"))
    }

    fn install_archive(&self, release: &Path) -> anyhow::Result<String> {
        let is_archive = |name: &String| name.contains(Target::HOST.archive()) && name.ends_with(".tar.gz");
        let archive = super::file_names(release)?.into_iter().find(is_archive);
        unpack(&release.join(archive.context("the release has no archive for this machine")?), &self.prefix)?;
        Ok(format!("path = {:?}", self.prefix.join("share/sagamesh/source/crates/mesh")))
    }

    fn install_clone(&self, _release: &Path) -> anyhow::Result<String> {
        let clone = self.folder.join("mesh.git");
        tree::run(Command::new("git").args(["clone", "--quiet", "--bare"]).arg(tree::root()).arg(&clone))?;
        let url = format!("file://{}", clone.display());
        tree::run(self.command("cargo").args(INSTALL).args(["--git", &url, "sagamesh-meshctl"]))?;
        Ok(format!("git = {url:?}, rev = "))
    }

    fn try_meshctl(&self, dependency: &str) -> anyhow::Result<()> {
        let meshctl = self.prefix.join("bin/meshctl");
        let project = self.folder.join("travel");
        tree::run(self.command(&meshctl).args(["init", "travel"]))?;
        let manifest = fs::read_to_string(project.join("Cargo.toml"))?;
        ensure!(manifest.contains(&format!("\nsagamesh = {{ {dependency}")), "expected `{dependency}` in:\n{manifest}");
        tree::run(self.command(&meshctl).arg("demo").current_dir(&project))?;
        tree::run(self.command("cargo").arg("test").env("MESHCTL", &meshctl).current_dir(&project))
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = hidden::command(program);
        command.env("CARGO_HOME", &self.prefix).current_dir(&self.folder);
        command
    }
}
