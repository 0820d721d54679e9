//! Runs the libraries' own tests.

use crate::suite::language::{Language, node_tests_pass, succeeds};

#[tokio::test]
async fn the_typescript_library_passes_its_own_tests() {
    let (project, folder) = Language::TypeScript.library().await;
    succeeds(&project, &folder, "node scripts/generate.ts").await;
    node_tests_pass(&project, &folder, "tests/*.test.ts").await;
}

#[tokio::test]
async fn the_python_library_passes_its_own_tests() {
    let (project, folder) = Language::Python.library().await;
    succeeds(&project, &folder, "python3 -m pytest --quiet").await;
}
