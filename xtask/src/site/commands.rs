//! Generates the reference of `meshctl` from its help.

use std::path::Path;
use std::process::Command;

use crate::tree;

/// The heading of the flags that every subcommand repeats.
const GLOBAL_FLAGS: &str = "Which mesh:";

/// A section of Markdown for the subcommand at `path`, and one for each below it.
pub(super) fn reference(meshctl: &Path, path: &[&str]) -> anyhow::Result<String> {
    // The help shows the current values of variables, which do not belong in a manual.
    let help = |flag: &str| tree::output(Command::new(meshctl).args(path).arg(flag).env_clear());
    let full = help("--help")?;
    let own = if path.is_empty() { full } else { without_global_flags(&full) };
    let level = if path.len() < 2 { "##" } else { "###" };
    let mut text = format!("\n{level} meshctl {}\n\n```text\n{}\n```\n", path.join(" "), own.trim_end());
    let summary = help("-h")?;
    for name in subcommands(&summary) {
        text += &reference(meshctl, &[path, &[name]].concat())?;
    }
    Ok(text)
}

/// A section of the help ends at the next line that is not indented.
fn without_global_flags(help: &str) -> String {
    let mut own = String::new();
    let mut is_global = false;
    for line in help.split_inclusive('\n') {
        if !line.starts_with(char::is_whitespace) {
            is_global = line.starts_with(GLOBAL_FLAGS);
        }
        if !is_global {
            own.push_str(line);
        }
    }
    own
}

fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let sections = help.split("\n\n").filter_map(|section| section.split_once('\n'));
    let lists = sections.filter(|(heading, _)| heading.to_lowercase().ends_with("commands:"));
    let rows = lists.flat_map(|(_, rows)| rows.lines());
    rows.filter_map(|row| row.split_whitespace().next()).filter(|name| *name != "help")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_global_flags_are_left_out_with_all_their_paragraphs() {
        let help = "Options:\n  --all\n\nWhich mesh:\n  --a\n      A\n\n  --b\n      B\n\nExit codes:\n  0\n";
        assert_eq!(without_global_flags(help), "Options:\n  --all\n\nExit codes:\n  0\n");
    }
}
