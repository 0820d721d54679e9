//! Runs eslint and tsc on the observer's script and browser tests and on the benchmark's orchestrator applications, and ruff
//! and mypy on the Python example.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use testkit::install;
use tokio::runtime::Runtime;

use crate::tree::{self, Tree};

/// The package that pins the eslint and tsc versions for all JavaScript packages.
const TOOLS: &str = "crates/observer";
const PACKAGES: [&str; 2] = [TOOLS, "bench/orchestrators"];
const CHECKS: [(&str, &[&str]); 2] = [("eslint/bin/eslint.js", &["--max-warnings", "0"]), ("typescript/bin/tsc", &[])];

/// The folder with the settings of ruff and mypy, and the packages that its code imports.
const PYTHON: &str = "examples/rentals";
const PYTHON_IMPORTS: &str = "examples/rentals/receipts/requirements.txt";
const PYTHON_TOOLS: &str = "ast-serialize==0.13.1\nlibrt==0.17.0\nmypy==2.5.0\nmypy-extensions==1.2.0\npathspec==1.1.1\n\
                            ruff==0.17.8\ntyping-extensions==4.16.0\n";

pub(crate) fn check() -> anyhow::Result<()> {
    python()?;
    javascript()
}

fn python() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let imports = fs::read_to_string(tree::root().join(PYTHON_IMPORTS)).context(PYTHON_IMPORTS)?;
    let imports = runtime.block_on(install::python_packages(&imports))?;
    let tools = runtime.block_on(install::python_packages(PYTHON_TOOLS))?;
    let folder = tree::root().join(PYTHON);
    for arguments in [&["check"][..], &["format", "--check"]] {
        tree::run(Command::new(tools.join("bin/ruff")).args(arguments).arg("--no-cache").current_dir(&folder))?;
    }
    let mut mypy = Command::new("python3");
    mypy.args(["-m", "mypy", ".", "--cache-dir"]).arg(tree::target().join("mypy"));
    tree::run(mypy.env("PYTHONPATH", std::env::join_paths([tools, imports])?).current_dir(&folder))
}

fn javascript() -> anyhow::Result<()> {
    // Both tools look for `node_modules` beside and above the files. Work on a copy with links to the cache, so that the
    // checkout stays unchanged.
    let copies = tree::target().join("scripts");
    if copies.exists() {
        fs::remove_dir_all(&copies).with_context(|| format!("cannot remove {}", copies.display()))?;
    }
    let tree = Tree::read()?;
    for package in PACKAGES {
        copy(&tree, package, &copies)?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let node = runtime.block_on(install::node())?;
    let tools = link_dependencies(&runtime, &tree, TOOLS, &copies)?;
    for package in PACKAGES {
        let folder = copies.join(package);
        link_dependencies(&runtime, &tree, package, &folder)?;
        for (program, arguments) in CHECKS {
            tree::run(Command::new(&node).arg(tools.join(program)).args(arguments).current_dir(&folder))?;
        }
    }
    Ok(())
}

fn copy(tree: &Tree, package: &str, copies: &Path) -> anyhow::Result<()> {
    let sources = tree.ending(".js").chain(tree.ending(".json"));
    for (path, text) in sources.filter(|(path, _)| Path::new(path).starts_with(package)) {
        let file = copies.join(path);
        fs::create_dir_all(file.parent().unwrap_or(copies))
            .and_then(|()| fs::write(&file, text))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}

/// Installs the dependencies of a package, links them into `folder`, and returns where they are.
fn link_dependencies(runtime: &Runtime, tree: &Tree, package: &str, folder: &Path) -> anyhow::Result<PathBuf> {
    let read = |name: &str| {
        tree.files.get(&format!("{package}/{name}")).with_context(|| format!("{package}/{name} is missing"))
    };
    let installed = runtime.block_on(install::node_packages(read("package.json")?, read("package-lock.json")?))?;
    std::os::unix::fs::symlink(&installed, folder.join("node_modules")).context("cannot link node_modules")?;
    Ok(installed)
}
