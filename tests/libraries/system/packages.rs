//! Runs the libraries' own tests, and the test kit under the runners that users have.

use std::path::Path;

use rig::{Project, checkout};

use crate::MESHCTL;
use crate::suite::language::{Language, succeeds};

/// Runs the tests that a pattern selects. Unlike pytest, Node.js also succeeds when it has found none.
pub(super) async fn node_tests_pass(project: &Project, folder: &Path, files: &str) {
    let report = succeeds(project, folder, &format!("node --import tsx --test --test-reporter=tap {files}")).await;
    assert!(!report.contains("\n# pass 0\n") && report.contains("\n# skipped 0\n"), "{report}");
}

#[tokio::test]
async fn the_typescript_library_passes_its_own_tests() {
    let (project, folder) = Language::TypeScript.library().await;
    succeeds(&project, &folder, "node --import tsx scripts/generate.ts").await;
    node_tests_pass(&project, &folder, "tests/*.test.ts").await;
}

#[tokio::test]
async fn the_python_library_passes_its_own_tests() {
    let (project, folder) = Language::Python.library().await;
    succeeds(&project, &folder, "python3 -m pytest --quiet").await;
}

/// `cargo xtask packages --trial` also runs ts-jest, and the package as npm gets it.
#[tokio::test]
async fn jest_and_vitest_run_the_test_kit_as_init_vendors_it() {
    let mut project = Project::with_packages("libraries/runners", &[]).await;
    project.variables.push(("MESHCTL", MESHCTL.into()));
    project.expect(0, "init ../new --language typescript --service shop --no-sync").await;
    let copy = format!("cp '{}'/*.* .", checkout("libraries/runners").display());
    let install = "mv ../new/vendor . && mkdir node_modules && ln -s ../vendor/sagamesh node_modules";
    for line in [copy.as_str(), install, "jest --cacheDirectory ../jest", "vitest run --globals"] {
        succeeds(&project, &project.root, line).await;
    }
}
