//! Generates the reference of `meshctl` from its help.

use std::path::Path;
use std::process::Command;

use crate::tree;

/// The heading of the flags that every subcommand repeats.
const GLOBAL_FLAGS: &str = "Which mesh:";

/// A section of Markdown for the subcommand at `path`, and one for each below it.
pub(super) fn reference(meshctl: &Path, path: &[&str]) -> anyhow::Result<String> {
    // The help shows the current values of variables, which do not belong in a manual.
    let help = tree::output(Command::new(meshctl).args(path).arg("-h").env_clear())?;
    let own: Vec<_> = help.split("\n\n").filter(|part| path.is_empty() || !part.starts_with(GLOBAL_FLAGS)).collect();
    let level = if path.len() < 2 { "##" } else { "###" };
    let mut text = format!("\n{level} meshctl {}\n\n```text\n{}\n```\n", path.join(" "), own.join("\n\n").trim_end());
    for name in subcommands(&help) {
        text += &reference(meshctl, &[path, &[name]].concat())?;
    }
    Ok(text)
}

fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let sections = help.split("\n\n").filter_map(|section| section.split_once('\n'));
    let lists = sections.filter(|(heading, _)| heading.to_lowercase().ends_with("commands:"));
    let rows = lists.flat_map(|(_, rows)| rows.lines());
    rows.filter_map(|row| row.split_whitespace().next()).filter(|name| *name != "help")
}
