//! What Cargo would compile for the commands of the README and of CI, read from `cargo tree` without building it.

use std::collections::BTreeSet;
use std::process::Command;

/// The selections of `cargo mesh`, `cargo xtask`, the debug archive and the trial image.
const BUILDS: [&str; 4] = [
    "--package meshctl --features workspace",
    "--package xtask",
    "--workspace --features meshctl/workspace",
    "--package notifications --features workspace",
];

/// Each package of a build with its features, as `name version features`; our own have their folder as well.
fn packages(selection: &str, edges: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "--prefix", "none", "--format", "{p} {f}", "--edges", edges]);
    let output = tree.args(selection.split(' ')).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn every_build_for_development_shares_its_dependencies() {
    // Cargo resolves the features of what is linked apart from those of macros and build scripts.
    for edges in ["normal,no-proc-macro", "normal,build"] {
        let tested = packages("--workspace", &format!("{edges},dev"));
        for build in BUILDS {
            let packages = packages(build, edges);
            let again: Vec<_> = packages.difference(&tested).collect();
            assert!(
                again.is_empty(),
                "`cargo build {build}` compiles {again:#?} with other features than `cargo test --workspace`: add what \
                 enables them (`cargo tree --workspace -e features -i NAME`) to crates/shared-features"
            );
        }
    }
}
