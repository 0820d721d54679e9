//! Builds the shop with the mutations that `chaos mutations` has to catch. They are a patch, so that the runtime's source holds none.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::Context;

use crate::tree;

const PATCH: &str = "tests/chaos/mutations.patch";

/// Builds `broken-shop` from a patched copy of the tree, into the usual target directory.
pub(super) fn build() -> anyhow::Result<()> {
    let root = tree::root();
    let copy = tree::target().join("mutated");
    if copy.exists() {
        fs::remove_dir_all(&copy).with_context(|| format!("cannot remove {}", copy.display()))?;
    }
    for file in tree::paths()?.iter().filter(|file| root.join(file).exists()) {
        copy_file(&root.join(file), &copy.join(file)).with_context(|| format!("cannot copy {file}"))?;
    }
    tree::run(&mut apply(&copy)).with_context(|| format!("{PATCH} no longer applies: update it to the runtime"))?;
    let mut cargo =
        tree::cargo(&["build", "--quiet", "--workspace", "--bin", "broken-shop", "--features", "chaos/broken"]);
    // Cargo hashes the wrapper into workspace packages only, so the copy shares dependencies but overwrites none of the
    // checkout's artifacts.
    tree::run(cargo.current_dir(&copy).env("CARGO_TARGET_DIR", tree::target()).env("RUSTC_WORKSPACE_WRAPPER", "env"))
}

/// Keeps the modification time, so that Cargo rebuilds only what has changed.
fn copy_file(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    if let Ok(target) = fs::read_link(from) {
        return std::os::unix::fs::symlink(target, to);
    }
    fs::copy(from, to)?;
    File::open(to)?.set_modified(fs::metadata(from)?.modified()?)
}

fn apply(folder: &Path) -> Command {
    let mut git = Command::new("git");
    // Below the root of a repository, git would skip every file of the patch and succeed.
    git.env("GIT_CEILING_DIRECTORIES", folder.parent().unwrap_or(folder)).current_dir(folder).args(["apply", PATCH]);
    git
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mutations_apply_to_the_runtime() {
        tree::output(apply(&tree::root()).arg("--check")).unwrap();
    }
}
