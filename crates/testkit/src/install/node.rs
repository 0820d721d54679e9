//! Node.js and its packages, for programs that are written in JavaScript.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::conda::Forge;
use super::path_search::{self, Found};
use super::{Version, blocking, cache};
use crate::error::{Error, Result};

const OLDEST: Version = Version::new(26, 0, 0);
const FORGE: Forge<'_> = Forge { product: "Node.js", package: "nodejs", version: "26.10.0", program: "node" };

/// Finds Node.js (26 or newer), or installs it once.
///
/// # Errors
/// [`Error::Unavailable`] with the remedy when it cannot be installed.
pub async fn node() -> Result<PathBuf> {
    blocking(locate).await
}

fn locate() -> Result<PathBuf> {
    let found = Found::unless_pinned(|| path_search::any_of(&["node"], OLDEST));
    found.or_install(&[&FORGE]).map_err(|error| unavailable(&format!("cannot install Node.js ({error})")))
}

fn unavailable(problem: &str) -> Error {
    Error::Unavailable(format!("{problem}: put Node.js {} or newer and npm on the PATH, and try again", OLDEST.major))
}

/// The npm that came with `node`. Its launcher would look for Node.js on the `PATH`, where an installed one is not.
fn npm(node: &Path) -> Command {
    let script = node.with_file_name("../lib/node_modules/npm/bin/npm-cli.js");
    if !script.is_file() {
        return Command::new("npm");
    }
    let mut command = Command::new(node);
    command.arg(script);
    command
}

/// Installs exactly the packages of this lock file into the cache, once, and returns the folder for `NODE_PATH`. `manifest`
/// and `lock` are the texts of a `package.json` and its `package-lock.json`. No package may run a script of its own.
///
/// # Errors
/// [`Error::Unavailable`] when there is no `npm`, or a package cannot be had.
pub async fn node_packages(manifest: &str, lock: &str) -> Result<PathBuf> {
    let manifest = manifest.to_owned();
    let lock = lock.to_owned();
    blocking(move || {
        let mut hasher = DefaultHasher::new();
        (&manifest, &lock).hash(&mut hasher);
        let place = cache::once(&format!("node-{:016x}", hasher.finish()), |partial| {
            eprintln!("testkit: installing Node.js packages into the cache, once");
            for (name, text) in [("package.json", &manifest), ("package-lock.json", &lock)] {
                std::fs::write(partial.join(name), text).map_err(Error::io(format!("write {name}")))?;
            }
            let mut install = npm(&locate()?);
            install.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]);
            run(install.current_dir(partial))
        })?;
        Ok(place.join("node_modules"))
    })
    .await
}

fn run(install: &mut Command) -> Result<()> {
    let failed = |why: &str| unavailable(&format!("cannot install Node.js packages ({why})"));
    let Ok(output) = install.output() else { return Err(failed("npm is missing")) };
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(failed(stderr.lines().find(|line| !line.trim().is_empty()).unwrap_or("no error output")))
}
