//! Installs the library of a new project without a package manager, for tests that have its dependencies already.

use std::path::{Path, PathBuf};
use std::process::Command;

const UNPACK: &str = "
if [ -f vendor/sagamesh-*.whl ]; then
    python3 -m zipfile -e vendor/sagamesh-*.whl .venv/library
else
    mkdir -p node_modules/sagamesh && tar -xzf vendor/sagamesh-*.tgz --strip-components=1 -C node_modules/sagamesh
fi";

/// Unpacks the file in a package's `vendor/`, and returns the folder that has `sagamesh`. Python needs that in its `PYTHONPATH`.
pub fn unpack(package: &Path) -> PathBuf {
    let status = Command::new("sh").args(["-c", UNPACK]).current_dir(package).status().unwrap();
    assert!(status.success(), "cannot unpack the library in {}", package.display());
    Some(package.join(".venv/library")).filter(|folder| folder.exists()).unwrap_or_else(|| package.join("node_modules"))
}
