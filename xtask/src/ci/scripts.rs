//! eslint and tsc over the observer's script and its browser tests.

use std::fs;
use std::process::Command;

use anyhow::Context;
use testkit::install;

use crate::tree::{self, Tree};

const PACKAGE: &str = "crates/observer/";
const CHECKS: [(&str, &[&str]); 2] = [("eslint/bin/eslint.js", &["--max-warnings", "0"]), ("typescript/bin/tsc", &[])];

pub(crate) fn check() -> anyhow::Result<()> {
    // Both tools look for `node_modules` beside the files. A copy gets a link to the cache, and the checkout stays as it is.
    let copy = tree::target().join("scripts");
    if copy.exists() {
        fs::remove_dir_all(&copy).with_context(|| format!("cannot remove {}", copy.display()))?;
    }
    for (path, text) in Tree::read()?.files.iter().filter(|(path, _)| path.ends_with(".js") || path.ends_with(".json"))
    {
        let Some(file) = path.strip_prefix(PACKAGE).map(|path| copy.join(path)) else { continue };
        fs::create_dir_all(file.parent().unwrap_or(&copy))
            .and_then(|()| fs::write(&file, text))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    let read = |name: &str| fs::read_to_string(copy.join(name)).with_context(|| format!("{PACKAGE}{name} is missing"));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let packages = runtime.block_on(install::node_packages(&read("package.json")?, &read("package-lock.json")?))?;
    let node = runtime.block_on(install::node())?;
    std::os::unix::fs::symlink(&packages, copy.join("node_modules")).context("cannot link node_modules")?;
    for (program, arguments) in CHECKS {
        tree::run(Command::new(&node).arg(packages.join(program)).args(arguments).current_dir(&copy))?;
    }
    Ok(())
}
