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

use super::manifests::{self, FAMILY};
use super::{CHECKSUMS, VERSION, emptied};
use crate::tree;

/// Arguments of `cargo xtask try-release`.
#[derive(Debug, clap::Args)]
pub(crate) struct TryRelease {
    /// Where to install from
    #[arg(value_enum, default_values = ["registry", "archive", "git"])]
    sources: Vec<Source>,
    /// Keep the compiled dependencies for the next run in this folder, outside the checkout [default: a temporary one]
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Source {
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
        let scratch = testkit::scratch::dir("try-release")?;
        let cache = self.cache.as_deref().unwrap_or(scratch.path()).join("try-release");
        fs::create_dir_all(&cache)?;
        let cache = cache.canonicalize()?;
        ensure!(!cache.starts_with(tree::root()), "--cache must be outside the checkout, which the trial hides");
        fill_registry(&cache.join("registry"), &release, &checksums)?;
        for source in &self.sources {
            let user = User::new(&cache)?;
            let dependency = user.install(*source, &release)?;
            user.try_meshctl(&dependency)?;
            println!("{source:?}: the shop's demo, and a new project's demo and tests passed");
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

fn unpack(archive: &Path, into: &Path) -> anyhow::Result<()> {
    tree::run(Command::new("tar").args(["--extract", "--strip-components=1", "--file"]).arg(archive).current_dir(into))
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
        let ours = manifests::read(".")?;
        for package in ours["profile"]["dev"]["package"].as_table().into_iter().flat_map(toml::Table::keys) {
            config += &format!("profile.dev.package.{package:?} = {{ opt-level = 0, debug = false }}\n");
        }
        fs::write(prefix.join("config.toml"), config)?;
        Ok(Self { folder, prefix })
    }

    /// Installs `meshctl`. Returns how a new project then has to name the runtime.
    fn install(&self, source: Source, release: &Path) -> anyhow::Result<String> {
        let mut install = self.command("cargo");
        install.args(["install", "--locked", "--debug"]);
        match source {
            Source::Registry => {
                tree::run(install.arg(format!("{FAMILY}-meshctl")))?;
                Ok(format!("package = {FAMILY:?}, version = {VERSION:?}"))
            }
            Source::Archive => {
                let archive =
                    super::file_names(release)?.into_iter().find(|name| name.contains(std::env::consts::ARCH));
                unpack(&release.join(archive.context("the release has no archive for this machine")?), &self.prefix)?;
                Ok(format!("path = {:?}", self.prefix.join("share/event-mesh/source/crates/mesh")))
            }
            Source::Git => {
                let clone = self.folder.join("mesh.git");
                tree::run(Command::new("git").args(["clone", "--quiet", "--bare"]).arg(tree::root()).arg(&clone))?;
                let url = format!("file://{}", clone.display());
                tree::run(install.args(["--git", &url, "meshctl"]))?;
                Ok(format!("git = {url:?}, rev = "))
            }
        }
    }

    fn try_meshctl(&self, dependency: &str) -> anyhow::Result<()> {
        let (meshctl, project) = (self.prefix.join("bin/meshctl"), self.folder.join("travel"));
        tree::run(self.command(&meshctl).arg("demo"))?;
        tree::run(self.command(&meshctl).args(["init", "travel"]))?;
        let manifest = fs::read_to_string(project.join("Cargo.toml"))?;
        ensure!(manifest.contains(&format!("\nmesh = {{ {dependency}")), "expected `{dependency}` in:\n{manifest}");
        tree::run(self.command(&meshctl).arg("demo").current_dir(&project))?;
        tree::run(self.command("cargo").arg("test").env("MESHCTL", &meshctl).current_dir(&project))
    }

    /// A command in a mount namespace of its own, without the checkout and the settings of its builds.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("unshare");
        if !rustix::process::geteuid().is_root() {
            command.args(["--map-current-user", "--keep-caps"]);
        }
        command
            .args(["--mount", "sh", "-c", r#"mount -t tmpfs none "$0" && exec "$@""#])
            .arg(tree::root())
            .arg(program);
        let is_setting = |name: &str| ["CARGO", "RUSTC_", "SQLX_"].iter().any(|prefix| name.starts_with(prefix));
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_setting)) {
            command.env_remove(name);
        }
        command.env("CARGO_HOME", &self.prefix).current_dir(&self.folder);
        command
    }
}
