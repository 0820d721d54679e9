//! Checks that the `cargo xtask` commands in the docs parse.

use clap::Parser;

use super::Cli;
use crate::tree::Tree;

#[test]
fn every_documented_xtask_command_parses() {
    let tree = Tree::read().unwrap();
    let lines = tree.ending(".md").flat_map(|(path, page)| page.lines().map(move |line| (path, line)));
    let commands: Vec<_> = lines.filter(|(_, line)| line.starts_with("cargo xtask ")).collect();
    assert!(commands.len() > 8, "{commands:?}");
    for (page, line) in commands {
        // A description may follow the command, after two spaces or as a comment.
        let command = line.split("  ").next().and_then(|command| command.split(" #").next()).unwrap_or_default();
        let parsed = Cli::try_parse_from(command.split(' ').skip(1));
        assert!(parsed.is_ok(), "{page}: {command}: {}", parsed.err().unwrap());
    }
}
