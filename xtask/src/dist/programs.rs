//! Builds the programs of the release archive, and checks that they contain no local paths.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use crate::{optimised, tree};

/// Builds the programs and puts them into `bin`, without debugging information.
pub(crate) fn install(programs: &[&str], bin: &Path, debug: bool) -> anyhow::Result<()> {
    // A debug build shares its dependencies with other builds, so they still contain paths in Cargo's home.
    let hidden = if debug { vec![(tree::root(), "")] } else { optimised::local_folders()? };
    let built = if debug { build_debug(programs)? } else { build_release(programs)? };
    std::fs::create_dir_all(bin)?;
    for program in programs {
        let packed = bin.join(program);
        strip(&built.join(program), &packed)?;
        let content = std::fs::read(&packed)?;
        let text = String::from_utf8_lossy(&content);
        for (folder, _) in &hidden {
            let found = path_under(&text, folder);
            ensure!(found.is_none(), "{program} holds a path of this machine: {}", found.unwrap_or_default());
        }
    }
    Ok(())
}

pub(crate) fn strip(program: &Path, to: &Path) -> anyhow::Result<()> {
    tree::output(Command::new("strip").arg("-S").arg("-o").arg(to).arg(program)).map(drop)
}

fn build_debug(programs: &[&str]) -> anyhow::Result<PathBuf> {
    let mut build = tree::cargo(&["build", "--locked", "--workspace", "--features", "meshctl/workspace"]);
    tree::run(build.args(programs.iter().flat_map(|program| ["--bin", program])))?;
    Ok(tree::target().join("debug"))
}

fn build_release(programs: &[&str]) -> anyhow::Result<PathBuf> {
    for program in programs {
        tree::run(&mut optimised::build(program)?)?;
    }
    Ok(optimised::target().join("release"))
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
