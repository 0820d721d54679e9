//! Installs Restate, DBOS and their applications into the target directory.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use super::kind::Kind;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/orchestrators");
/// Copied, because Node.js looks for packages beside the file that imports them.
const APPLICATIONS: [&str; 11] = [
    "steps.js",
    "restate.js",
    "python/saga_on_dbos.py",
    "python/called_service.py",
    "python/serving.py",
    "python/steps.py",
    "restate.toml",
    "statements/place.sql",
    "statements/charge.sql",
    "statements/reserve.sql",
    "statements/confirm.sql",
];
const SERVER: &str = "restate-server";
const LOCK: &str = "package-lock.json";
/// A copy of the lock file, written once its packages are complete.
const INSTALLED: &str = "node_modules/.installed";

/// Where the orchestrators are installed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Packages {
    pub(super) node: PathBuf,
    pub(super) folder: PathBuf,
    /// Set only if a system needs it.
    pub(super) python: Option<Python>,
}

/// A Python with a set of packages. Start it with `-S`, so that it finds none of the machine's own.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Python {
    pub(super) interpreter: PathBuf,
    /// The folder for `PYTHONPATH`.
    pub(super) packages: PathBuf,
}

impl Python {
    pub(super) async fn install(requirements: &str) -> anyhow::Result<Self> {
        let packages = sagamesh_testkit::install::python_packages(requirements).await?;
        // The `python3` on the `PATH` may be a version manager's script, which needs the caller's environment.
        let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().await?;
        ensure!(output.status.success(), "python3 failed:\n{}", String::from_utf8_lossy(&output.stderr));
        Ok(Self { interpreter: PathBuf::from(String::from_utf8(output.stdout)?.trim_end()), packages })
    }
}

impl Packages {
    pub(super) async fn install(systems: &[Kind], builds: bool) -> anyhow::Result<Self> {
        let python = if systems.contains(&Kind::DbosPython) || systems.contains(&Kind::DbosThreeServices) {
            Some(Python::install(include_str!("../../orchestrators/python/requirements.txt")).await?)
        } else {
            None
        };
        let folder = crate::cargo::target()?.join("orchestrators");
        let packages = Self { node: sagamesh_testkit::install::node().await?, folder, python };
        for package in ["", SERVER] {
            packages.npm_ci(&Path::new(SOURCES).join(package), &packages.folder.join(package)).await?;
        }
        for subfolder in ["python", "statements"] {
            fs::create_dir_all(packages.folder.join(subfolder))?;
        }
        for file in APPLICATIONS {
            copy(&Path::new(SOURCES).join(file), &packages.folder.join(file))?;
        }
        if builds && (systems.contains(&Kind::RestateRust) || systems.contains(&Kind::DbosRust)) {
            crate::cargo::build(&Path::new(SOURCES).join("rust"), &[]).await?;
        }
        Ok(packages)
    }

    /// A program of `bench/orchestrators/rust`.
    pub(super) fn rust_program(&self, name: &str) -> PathBuf {
        self.folder.with_file_name("release").join(name)
    }

    /// The server binary itself. The package's launcher would add a Node.js process.
    pub(super) fn restate_server(&self) -> PathBuf {
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
        let package = format!("node_modules/@restatedev/restate-server-linux-{architecture}");
        self.folder.join(SERVER).join(package).join("bin/restate-server")
    }

    async fn npm_ci(&self, source: &Path, place: &Path) -> anyhow::Result<()> {
        let lock =
            fs::read(source.join(LOCK)).with_context(|| format!("cannot read {LOCK} in {}", source.display()))?;
        if fs::read(place.join(INSTALLED)).is_ok_and(|installed| installed == lock) {
            return Ok(());
        }
        eprintln!("installing Node.js packages into {}", place.display());
        fs::create_dir_all(place).with_context(|| format!("cannot create {}", place.display()))?;
        for file in ["package.json", LOCK] {
            copy(&source.join(file), &place.join(file))?;
        }
        let mut npm = self.npm();
        // An install script of Restate's would report the installation to a third party.
        npm.args(["ci", "--ignore-scripts", "--omit=dev", "--no-audit", "--no-fund", "--loglevel=error"]);
        let output = npm.current_dir(place).output().await.context("cannot run npm")?;
        ensure!(output.status.success(), "npm ci failed:\n{}", String::from_utf8_lossy(&output.stderr));
        copy(&source.join(LOCK), &place.join(INSTALLED))
    }

    /// The npm that came with this Node.js, which need not be on the `PATH`.
    fn npm(&self) -> Command {
        let script = self.node.with_file_name("../lib/node_modules/npm/bin/npm-cli.js");
        if !script.is_file() {
            return Command::new("npm");
        }
        let mut node = Command::new(&self.node);
        node.arg(script);
        node
    }
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::copy(from, to).map(drop).with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}
