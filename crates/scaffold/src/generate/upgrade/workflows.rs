//! Rewrites the commands that `meshctl check` replaces, in the files that run a project's checks.

use std::path::{Path, PathBuf};

use walkdir::{DirEntry, WalkDir};

use super::draft::Draft;

/// The files and folders that are searched, in the project and at the top of its repository.
const PLACES: [&str; 7] =
    [".github", ".gitlab-ci.yml", ".circleci", ".pre-commit-config.yaml", "Makefile", "justfile", "package.json"];

const PROGRAMS: [&str; 2] = ["meshctl", "cargo mesh"];

/// Each replacement checks only what the old command did, because a job may lack the tools that build the services.
const REPLACEMENTS: [(&str, &str); 4] = [
    (" sync --check", " check --only generated"),
    (" sync --no-build --check", " check --only generated --no-build"),
    (" contracts check", " check --only contracts"),
    (" graph --check", " check --only contracts"),
];

pub(super) fn upgrade(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    for path in files(&draft.project.root) {
        // A file that is no text, such as a picture in .github, runs no command.
        let Ok(Some(text)) = draft.text(&path) else { continue };
        let mut rewritten = String::new();
        for line in text.split_inclusive('\n') {
            if line.contains(" graph ") && line.contains(" --check") && line.contains(" --catalogue") {
                draft.leave(
                    &path,
                    "replace `graph --check --catalogue` with `check --dir`, which takes whole folders of contracts",
                );
                rewritten += line;
            } else {
                rewritten += &rewrite(line);
            }
        }
        draft.set_text(&path, &rewritten)?;
    }
    Ok(())
}

fn files(root: &Path) -> Vec<PathBuf> {
    let repository = root.ancestors().find(|folder| folder.join(".git").exists());
    let folders = [Some(root), repository.filter(|repository| *repository != root)].into_iter().flatten();
    let entries = folders.flat_map(|folder| PLACES.map(|place| WalkDir::new(folder.join(place)).sort_by_file_name()));
    entries.flatten().flatten().filter(|entry| entry.file_type().is_file()).map(DirEntry::into_path).collect()
}

/// Only the text after the program's name is changed, because other tools have a `sync --check` too.
fn rewrite(line: &str) -> String {
    let rewrite_command = |command: &str| {
        let Some(start) = PROGRAMS.iter().filter_map(|program| command.find(program)).min() else {
            return command.to_owned();
        };
        let (before, call) = command.split_at(start);
        let call = REPLACEMENTS.iter().fold(call.to_owned(), |call, (old, new)| call.replace(old, new));
        format!("{before}{call}")
    };
    line.split_inclusive(['&', ';', '|']).map(rewrite_command).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_replaced_commands_of_meshctl_are_rewritten() {
        for (line, expected) in [
            ("- run: meshctl sync --check\n", "- run: meshctl check --only generated\n"),
            ("cargo mesh sync --no-build --check", "cargo mesh check --only generated --no-build"),
            ("npx meshctl --project shop graph --check", "npx meshctl --project shop check --only contracts"),
            (
                "meshctl contracts check --dir a && uv sync --check",
                "meshctl check --only contracts --dir a && uv sync --check",
            ),
            ("uv sync --check; meshctl sync", "uv sync --check; meshctl sync"),
            ("meshctl nats permissions --check", "meshctl nats permissions --check"),
        ] {
            assert_eq!(rewrite(line), expected);
        }
    }
}
