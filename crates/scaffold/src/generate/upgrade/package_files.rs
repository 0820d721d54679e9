//! The files in which a package names and installs its dependencies.

use std::path::PathBuf;

use project::language::Language;

use super::draft::Draft;
use crate::generate::library::Package;

/// The script with which a generated package installs its dependencies.
pub(super) const BUILD_SCRIPT: &str = "build.sh";

pub(super) fn manifests(draft: &Draft<'_>, package: Package<'_>) -> anyhow::Result<Vec<(PathBuf, String)>> {
    let names: &[&str] = match package.language {
        Language::TypeScript => &["package.json"],
        Language::Python => &["requirements.txt", "requirements-dev.txt", "pyproject.toml", "Pipfile"],
    };
    let mut found = Vec::new();
    for path in names.iter().map(|name| package.directory.join(name)) {
        found.extend(draft.text(&path)?.map(|text| (path, text)));
    }
    Ok(found)
}
