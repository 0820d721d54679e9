//! Reads the lower bounds in the libraries' manifests, and pins the packages of their tests to those.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use sagamesh_testkit::install::{self, Version};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::exactly;
use crate::tree::{self, with_folder};

const PYPROJECT: &str = "python/pyproject.toml";
const REQUIREMENTS: &str = "python/requirements-dev.txt";
const PACKAGE: &str = "typescript/package.json";
/// The ranges of the peers for which the manifest accepts any version.
const RANGES: &str = "typescript/src/versions.ts";

/// The manual promises the first Prisma with savepoints. The manifest also admits older ones, for the projects that have them.
const PRISMA: &str = "7.5.0";
/// The last SDK of OpenTelemetry that works with the lowest API.
const OPENTELEMETRY: [(&str, &str); 3] = [
    ("@opentelemetry/context-async-hooks", "2.12.2"),
    ("@opentelemetry/instrumentation-pg", "0.76.0"),
    ("@opentelemetry/sdk-trace", "2.12.2"),
];
/// Unlike pip, uv can prefer the lowest versions.
const UV: &str = "uv==0.14.1\n";
/// The beginnings of the names of packages that only the Python library's tests need. They keep their usual versions.
const TEST_TOOLS: [&str; 8] =
    ["asyncpg", "Flask-SQLAlchemy", "flit_core", "gevent", "gunicorn", "opentelemetry-", "psycopg2", "pytest"];
/// Packages that the tests need in versions that fit the oldest drivers. Flask 2.3.0's test client fails with a current Werkzeug.
const CONTEMPORARIES: &str = "alembic>=1.12\nwerkzeug>=2.3\n";

pub(super) fn python() -> anyhow::Result<Version> {
    let manifest: toml::Table = read(PYPROJECT)?.parse()?;
    lower_bound(manifest["project"]["requires-python"].as_str().unwrap_or_default())
}

pub(super) fn node() -> anyhow::Result<Version> {
    let manifest: Value = read(PACKAGE)?.parse()?;
    lower_bound(manifest["engines"]["node"].as_str().unwrap_or_default())
}

/// Writes the requirements below `pins`, and prints them.
pub(super) fn pin_python(runtime: &Runtime, python: &Path, pins: &Path) -> anyhow::Result<()> {
    let is_tool = |line: &&str| TEST_TOOLS.iter().any(|name| line.starts_with(name));
    let tools = with_folder(pins.join("python/tools.txt"))?;
    fs::write(&tools, String::from_iter(read(REQUIREMENTS)?.split_inclusive('\n').filter(is_tool)) + CONTEMPORARIES)?;

    let mut uv = Command::new(runtime.block_on(install::python_packages(UV))?.join("bin/uv"));
    uv.args(["pip", "compile", "--resolution=lowest-direct", "--all-extras", "--only-binary=:all:"]);
    uv.args(["--no-header", "--no-annotate", "--python"]).arg(python);
    let requirements = tree::output(uv.arg(tree::root().join("libraries").join(PYPROJECT)).arg(tools))?;
    print!("{requirements}");
    Ok(fs::write(pins.join(REQUIREMENTS), requirements)?)
}

/// Writes a manifest and its lock file below `pins`, and prints the versions. `path` has npm.
pub(super) fn pin_typescript(path: &OsStr, pins: &Path) -> anyhow::Result<()> {
    let mut manifest: Value = read(PACKAGE)?.parse()?;
    let peers = manifest["peerDependencies"].as_object().cloned().context("the library has no peer dependencies")?;
    let pinned = &mut manifest["devDependencies"];
    let ranges = read(RANGES)?;
    for (name, range) in peers {
        let checked = ranges.split_once(&format!("\"{name}\": \"")).and_then(|(_, rest)| rest.split('"').next());
        pinned[name] = exactly(lower_bound(checked.or(range.as_str()).unwrap_or_default())?).into();
    }
    for name in ["prisma", "@prisma/adapter-pg", "@prisma/client"] {
        pinned[name] = PRISMA.into();
    }
    for (name, version) in OPENTELEMETRY {
        pinned[name] = version.into();
    }
    // Prisma would bring a newer copy of node-postgres, and then not recognise the pools of the tests.
    manifest["overrides"]["pg"] = manifest["devDependencies"]["pg"].clone();
    fs::write(with_folder(pins.join(PACKAGE))?, manifest.to_string())?;

    for arguments in [&["install", "--ignore-scripts", "--no-audit", "--no-fund"][..], &["ls"]] {
        let mut npm = Command::new("npm");
        tree::run(
            npm.args(arguments).arg("--package-lock-only").env("PATH", path).current_dir(pins.join("typescript")),
        )?;
    }
    Ok(())
}

/// The version with which a range begins.
fn lower_bound(range: &str) -> anyhow::Result<Version> {
    let bound = range.strip_prefix(">=").or_else(|| range.strip_prefix('^'));
    bound.and_then(|bound| bound.parse().ok()).with_context(|| format!("{range:?} does not begin with a lower bound"))
}

fn read(file: &str) -> anyhow::Result<String> {
    fs::read_to_string(tree::root().join("libraries").join(file))
        .with_context(|| format!("cannot read libraries/{file}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_gives_its_lower_bound_or_an_error() {
        for (range, bound) in [(">=3.11", "3.11.0"), ("^1.4.2", "1.4.2"), (">=8.11.0 <8.24.0", "8.11.0")] {
            assert_eq!(exactly(lower_bound(range).unwrap()), bound);
        }
        for range in ["", "*", "<2.0.0", ">1.0.0"] {
            assert!(lower_bound(range).is_err(), "{range}");
        }
    }
}
