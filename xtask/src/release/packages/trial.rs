//! Tries the packages as a user without Rust would, in an empty folder: the install, `init`, `demo` and the tests.
//!
//! Our packages come from their files alone. Only the new project's other dependencies come from a registry.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use crate::release::{file_names, hidden};
use crate::tree;

#[derive(Debug, Clone, Copy)]
pub(in crate::release) enum Registry {
    Npm,
    Pypi,
}

/// The commands and paths that differ between the languages.
struct Steps {
    language: &'static str,
    /// The name that `.github/install.sh` has for the registry.
    registry: &'static str,
    /// The folder that `install.sh` puts the command in.
    programs: &'static str,
    /// The file of a project that names the library.
    manifest: &'static str,
    test: &'static str,
}

const NPM: Steps = Steps {
    language: "typescript",
    registry: "npm",
    programs: "node_modules/.bin",
    manifest: "package.json",
    test: "npm test",
};
const PYPI: Steps = Steps {
    language: "python",
    registry: "pypi",
    programs: "tools/bin",
    manifest: "requirements.txt",
    test: ".venv/bin/pytest",
};
/// Adds a dependency to a new project with uv. The project's own build must then install it.
const WITH_UV: [&str; 3] = [
    "../tools/bin/pip install --quiet --disable-pip-version-check uv==0.14.1",
    "uv add --frozen six",
    "sh build.sh && .venv/bin/python -c 'import six'",
];

pub(in crate::release) fn run(registry: Registry, release: &Path) -> anyhow::Result<()> {
    let (steps, ending) = match registry {
        Registry::Npm => (NPM, ".tgz"),
        Registry::Pypi => (PYPI, ".whl"),
    };
    let files = sagamesh_testkit::scratch::dir("files")?;
    let home = sagamesh_testkit::scratch::dir("user")?;
    // Under root, PostgreSQL starts as another account, which has to find its shell on the `PATH`.
    fs::set_permissions(files.path(), fs::Permissions::from_mode(0o755))?;
    for name in file_names(release)?.iter().filter(|name| name.ends_with(ending)) {
        fs::copy(release.join(name), files.path().join(name))?;
    }
    let path = std::env::join_paths([without_rust(&files.path().join("bin"))?, home.path().join(steps.programs)])?;
    let shell = |folder: &Path, line: &str, arguments: &[PathBuf]| {
        println!("$ {line}");
        tree::run(hidden::command("sh").args(["-c", line, "sh"]).args(arguments).env("PATH", &path).current_dir(folder))
    };
    shell(home.path(), "! command -v cargo && ! command -v rustc && ! command -v meshctl", &[])?;
    // The checkout is hidden from these commands, so they get a copy of the script.
    fs::copy(tree::root().join(".github/install.sh"), home.path().join("install.sh"))?;
    shell(home.path(), &format!(r#"sh install.sh {} "$1""#, steps.registry), &[files.path().to_owned()])?;
    shell(home.path(), &format!("meshctl init travel --language {}", steps.language), &[])?;
    let project = home.path().join("travel");
    let manifest = fs::read_to_string(project.join(steps.manifest))?;
    ensure!(manifest.contains("vendor/sagamesh-"), "the project does not take the library from its file:\n{manifest}");
    for line in ["meshctl demo", steps.test] {
        shell(&project, line, &[])?;
    }
    if matches!(registry, Registry::Pypi) {
        for line in WITH_UV {
            shell(&project, line, &[])?;
        }
    }
    println!("{registry:?}: without Rust, the install, and a new project's demo and tests passed");
    Ok(())
}

/// Fills a folder with links to every program of the `PATH`, except Rust's and any `meshctl`.
fn without_rust(links: &Path) -> anyhow::Result<PathBuf> {
    fs::create_dir(links)?;
    let path = std::env::var_os("PATH").context("there is no PATH")?;
    for entry in std::env::split_paths(&path).filter_map(|folder| fs::read_dir(folder).ok()).flatten() {
        let (program, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let is_hidden = ["cargo", "rust", "meshctl"].iter().any(|start| name.to_string_lossy().starts_with(start));
        if !is_hidden && !links.join(&name).is_symlink() {
            std::os::unix::fs::symlink(program, links.join(name))?;
        }
    }
    Ok(links.to_owned())
}
