//! Builds `meshctl` and its wheel with maturin. The archive and the npm package get the same program.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use sagamesh_testkit::install;

use crate::optimised;
use crate::target::Target;
use crate::tree::{self, with_folder};

const MATURIN: &str = "maturin==1.17.3\n";
const ZIG: &str = "ziglang==0.17.1\n";
/// The folder with the wheel's `pyproject.toml`.
const PROJECT: &str = "xtask/src/release/packages";

/// The kind of build that an archive or a package has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Build {
    Optimised,
    /// The program of `cargo mesh`.
    Debug,
}

impl Build {
    pub(crate) fn new(is_debug: bool) -> Self {
        if is_debug { Self::Debug } else { Self::Optimised }
    }
}

/// Writes the wheel to the folder `out`, and the program to `bin/meshctl` below `prefix`. Fails if the program contains a local path.
pub(super) fn build(build: Build, prefix: &Path, out: &Path) -> anyhow::Result<()> {
    let mut maturin = Command::new(install_tool(MATURIN)?.join("bin/maturin"));
    maturin.args(["build", "--locked", "--out"]).arg(out).current_dir(tree::root().join(PROJECT));
    tree::remove_variables(&mut maturin, &tree::OWN_PACKAGE_VARIABLES);
    let (folder, local_folders) = match build {
        Build::Optimised => {
            optimised::configure(maturin.args(["--target", Target::HOST.triple()]))?;
            if Target::HOST.is_linux() {
                // Zig links against glibc 2.28, which RHEL 8 has. maturin fails if the program needs a newer one.
                maturin.args(["--zig", "--compatibility", "manylinux_2_28"]).env("PYTHONPATH", install_tool(ZIG)?);
            } else {
                maturin.env("MACOSX_DEPLOYMENT_TARGET", "13.0");
            }
            let local_folders = optimised::local_folders()?.into_iter().map(|(folder, _)| folder).collect();
            (optimised::target().join(Target::HOST.triple()).join("release"), local_folders)
        }
        Build::Debug => {
            maturin.args(["--features", "workspace", "--compression-level", "1"]);
            // A debug build shares its dependencies with other builds, so they still contain paths in Cargo's home.
            (tree::target().join("debug"), vec![tree::root()])
        }
    };
    tree::run(&mut maturin)?;

    let program = with_folder(prefix.join("bin/meshctl"))?;
    if build == Build::Debug {
        // Line tables name the checkout.
        tree::run(Command::new("strip").args(["-S", "-o"]).arg(&program).arg(folder.join("meshctl")))?;
    } else {
        std::fs::copy(folder.join("meshctl"), &program)?;
    }
    let content = std::fs::read(program)?;
    let text = String::from_utf8_lossy(&content);
    let found = local_folders.iter().find_map(|folder| path_under(&text, folder));
    ensure!(found.is_none(), "meshctl holds a path of this machine: {}", found.unwrap_or_default());
    Ok(())
}

fn install_tool(requirement: &str) -> anyhow::Result<PathBuf> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    Ok(runtime.block_on(install::python_packages(requirement))?)
}

/// The beginning of the first path in `text` that is in `folder`.
fn path_under(text: &str, folder: &Path) -> Option<String> {
    let start = text.find(&format!("{}/", folder.display()))?;
    Some(text[start..].chars().take_while(|character| !character.is_control()).take(160).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_in_the_checkout_is_found_and_one_beside_it_is_not() {
        let checkout = Path::new("/srv/mesh");
        assert_eq!(path_under("\0ELF/srv/mesh/nats\0more", checkout).as_deref(), Some("/srv/mesh/nats"));
        assert_eq!(path_under("\0/srv/meshes/nats crates/mesh/src/lib.rs", checkout), None);
    }
}
