//! Runs Playwright on the specifications in `crates/observer/browser`.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use sagamesh_testkit::install;

use crate::{checkout, meshctl_program};

/// Runs the tests that these Playwright arguments select, in `folder`, on the mesh that the `dev.json` in `state` describes.
/// Fails if they select none.
pub async fn run(selection: &[&str], folder: &Path, state: &Path, environment: Vec<(&str, OsString)>) {
    let package = checkout("crates/observer");
    let read = |name: &str| fs::read_to_string(package.join(name)).unwrap();
    let manifest = read("package.json");
    let lock = read("package-lock.json");
    let (chromium, node, packages) =
        tokio::try_join!(install::chromium(), install::node(), install::node_packages(&manifest, &lock)).unwrap();
    let results = tempfile::tempdir().unwrap();
    let mut playwright = Command::new(node);
    playwright.arg(packages.join("@playwright/test/cli.js")).arg("test").args(selection);
    playwright.arg("--config").arg(package.join("browser")).arg("--output").arg(results.path());
    playwright.env("NODE_PATH", packages).env("CHROMIUM", chromium).env("FORCE_COLOR", "0");
    playwright.env("MESHCTL", meshctl_program()).env("MESH_STATE_DIR", state);
    playwright.env("SHOP", meshctl_program().with_file_name("shop"));
    playwright.envs(environment).current_dir(folder);
    let output = tokio::process::Command::from(playwright).output().await.unwrap();
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    println!("{report}");
    assert!(output.status.success(), "the browser tests {selection:?} failed");
}
