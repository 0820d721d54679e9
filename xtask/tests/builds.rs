//! Uses `cargo tree` to check, without building, which packages and features the README's and CI's commands compile.
#![expect(clippy::unwrap_used, reason = "a panic in a test helper fails the test")]

use std::collections::BTreeSet;
use std::process::Command;

/// The selections of `cargo mesh` and the debug archive, `cargo xtask`, the trial image, and the lints without the features of tests.
const BUILDS: [&str; 4] = [
    "--package sagamesh-meshctl --features workspace",
    "--package xtask",
    "--package notifications --features workspace",
    "--package sagamesh-meshctl --package sagamesh --no-default-features --features shared-features",
];

/// Each package of a build with its features, as `name version features`; our own have their folder as well.
fn packages(selection: &str, edges: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "--prefix", "none", "--format", "{p} {f}", "--edges", edges]);
    let output = tree.args(selection.split(' ')).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn every_build_for_development_shares_its_dependencies() {
    // Cargo resolves the features of linked crates separately from those of macros and build scripts.
    for edges in ["normal,no-proc-macro", "normal,build"] {
        let tested = packages("--workspace", &format!("{edges},dev"));
        for build in BUILDS {
            let packages = packages(build, edges);
            let may_differ = |package: &&String| build.contains("--no-default-features") && package.contains(" (/");
            let again: Vec<_> = packages.difference(&tested).filter(|package| !may_differ(package)).collect();
            assert!(
                again.is_empty(),
                "`cargo build {build}` compiles {again:#?} with other features than `cargo test --workspace`: add what \
                 enables them (`cargo tree --workspace -e features -i NAME`) to crates/shared-features"
            );
        }
    }
}

/// Cargo compiles a package for macros and again for programs, unless it and all that it links have the same features in both.
#[test]
fn sqlx_compiles_once() {
    let without_features = |package: &str| package.split(' ').take(2).collect::<Vec<_>>().join(" ");
    let linked = packages("--workspace", "normal,no-proc-macro,dev");
    let linked_names: BTreeSet<_> = linked.iter().map(|package| without_features(package)).collect();
    let for_macros_only = &packages("--workspace", "normal,build,dev") - &linked;
    let twice = for_macros_only.iter().filter(|package| linked_names.contains(&without_features(package)));
    // Only our tools link these two, and sqlx links neither.
    let twice: Vec<_> =
        twice.filter(|package| !package.starts_with("proc-macro2 ") && !package.starts_with("syn ")).collect();
    assert!(
        twice.is_empty(),
        "macros use {twice:#?} with other features than programs: add them to crates/shared-features"
    );
}

#[test]
fn the_optimised_programs_share_their_dependencies() {
    let of = |program| {
        packages(&format!("--package {program} --features sagamesh/shared-features,sagamesh/cron"), "normal,build")
    };
    let meshctl = of("sagamesh-meshctl");
    for program in ["sagamesh-sidecar", "orders", "notifications"] {
        let is_in_both =
            |package: &String| meshctl.iter().any(|other| other.split(' ').next() == package.split(' ').next());
        let again = Vec::from_iter((&of(program) - &meshctl).into_iter().filter(is_in_both));
        assert_eq!(again, [""; 0], "{program} compiles these with other features than meshctl");
    }
}

#[test]
fn meshctl_depends_on_nothing_of_the_shop() {
    let packages = packages("--package sagamesh-meshctl --all-features", "normal,build");
    let is_of_shop = |package: &&String| package.contains("/services/") || package.starts_with("events ");
    assert_eq!(packages.iter().find(is_of_shop), None);
}
