//! eslint and tsc over the observer's script and browser tests, and over the benchmark's orchestrator applications.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use testkit::install;
use tokio::runtime::Runtime;

use crate::tree::{self, Tree};

/// The package that pins eslint and tsc for all.
const TOOLS: &str = "crates/observer";
const PACKAGES: [&str; 2] = [TOOLS, "bench/orchestrators"];
const CHECKS: [(&str, &[&str]); 2] = [("eslint/bin/eslint.js", &["--max-warnings", "0"]), ("typescript/bin/tsc", &[])];

pub(crate) fn check() -> anyhow::Result<()> {
    // Both tools look for `node_modules` beside and above the files. A copy gets links to the cache, and the checkout stays
    // as it is.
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
