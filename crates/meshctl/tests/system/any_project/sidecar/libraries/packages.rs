//! Runs the libraries' own tests.

use std::path::Path;

use crate::any_project::sidecar::Project;
use crate::any_project::sidecar::suite::language::{Language, succeeds};

/// Runs the tests that a pattern selects. Unlike pytest, Node.js also succeeds when it has found none.
pub(super) async fn node_tests_pass(project: &Project, folder: &Path, files: &str) {
    let report = succeeds(project, folder, &format!("node --import tsx --test --test-reporter=tap {files}")).await;
    assert!(!report.contains("\n# pass 0\n") && report.contains("\n# skipped 0\n"), "{report}");
}

#[tokio::test]
async fn the_typescript_library_passes_its_own_tests() {
    let (project, folder) = Language::TypeScript.library().await;
    node_tests_pass(&project, &folder, "tests/*.test.ts").await;
}

#[tokio::test]
async fn the_python_library_passes_its_own_tests() {
    let (project, folder) = Language::Python.library().await;
    succeeds(&project, &folder, "python3 -m pytest --quiet").await;
}
