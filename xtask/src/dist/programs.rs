//! Builds the programs of the release archive, and checks that they contain no local paths and run on an old glibc.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use crate::portable::Target;
use crate::{optimised, tree};

/// The kind of build that an archive or a package has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Build {
    Release(Target),
    /// The programs of `cargo build`, which are for this machine.
    Debug,
}

impl Build {
    pub(crate) fn for_this_machine(is_debug: bool) -> Self {
        if is_debug { Self::Debug } else { Self::Release(Target::HOST) }
    }

    pub(crate) fn target(self) -> Target {
        match self {
            Self::Release(target) => target,
            Self::Debug => Target::HOST,
        }
    }
}

/// Builds the programs and puts them into `bin`, without debugging information.
pub(crate) fn install(programs: &[&str], bin: &Path, build: Build) -> anyhow::Result<()> {
    fs::create_dir_all(bin)?;
    let hidden: Vec<PathBuf> = match build {
        Build::Release(target) => {
            install_release(programs, bin, target)?;
            optimised::local_folders()?.into_iter().map(|(folder, _)| folder).collect()
        }
        Build::Debug => {
            install_debug(programs, bin)?;
            // A debug build shares its dependencies with other builds, so they still contain paths in Cargo's home.
            vec![tree::root()]
        }
    };
    for program in programs {
        let content = fs::read(bin.join(program))?;
        let text = String::from_utf8_lossy(&content);
        let found = hidden.iter().find_map(|folder| path_under(&text, folder));
        ensure!(found.is_none(), "{program} holds a path of this machine: {}", found.unwrap_or_default());
    }
    Ok(())
}

pub(crate) fn strip(program: &Path, to: &Path) -> anyhow::Result<()> {
    tree::output(Command::new("strip").arg("-S").arg("-o").arg(to).arg(program)).map(drop)
}

fn install_debug(programs: &[&str], bin: &Path) -> anyhow::Result<()> {
    let mut build = tree::cargo(&["build", "--locked", "--workspace", "--features", "sagamesh-meshctl/workspace"]);
    tree::run(build.args(programs.iter().flat_map(|program| ["--bin", program])))?;
    programs.iter().try_for_each(|program| strip(&tree::target().join("debug").join(program), &bin.join(program)))
}

fn install_release(programs: &[&str], bin: &Path, target: Target) -> anyhow::Result<()> {
    for program in programs {
        let (mut build, built) = optimised::build_portable(program, target)?;
        tree::run(&mut build)?;
        target.check_glibc(&built)?;
        fs::copy(built, bin.join(program))?;
    }
    Ok(())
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
