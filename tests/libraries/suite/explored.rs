//! Projects for the tests of `explore`.

use rig::Project;
use serde_json::Value;

use super::language::python_project;

/// A copy of a project in Python, on the library's own dependencies.
pub(crate) async fn copy_of(folder: &str) -> Project {
    let project = python_project().await;
    // These programs do not load the test kit, and a stall must not trip their limits either.
    let patient = "from sagamesh._patience import allow_patience\nallow_patience()\n";
    std::fs::write(project.home.path().join("library/sitecustomize.py"), patient).unwrap();
    project.copy_from(folder).await;
    project
}

/// Changes a setting in `explore.json`.
pub(crate) fn set(project: &Project, setting: &str, value: Value) {
    let mut settings: Value = project.read("explore.json").parse().unwrap();
    settings[setting] = value;
    project.write("explore.json", &settings.to_string());
}
