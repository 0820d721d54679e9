//! Checks the repository as a whole: the `cargo xtask` commands in the docs, and the use of `/proc`.

use clap::Parser;

use super::Cli;
use crate::tree::{self, Tree};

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

/// A path compiles on every system, so a build for macOS cannot show this.
#[test]
fn only_optional_parts_read_proc() {
    let tree = Tree::read().unwrap();
    let is_product = |path: &str| ["crates/", "services/"].iter().any(|folder| path.starts_with(folder));
    let readers =
        tree.rust().filter(|(path, text)| is_product(path) && !tree::is_test(path) && text.contains("\"/proc"));
    assert_eq!(
        readers.map(|(path, _)| path).collect::<Vec<_>>(),
        [
            "crates/mesh/src/base/metrics/usage.rs",
            "crates/sidecar/src/webhook/exposure.rs",
            "crates/testkit/src/disk.rs",
            "crates/testkit/src/process/limits.rs",
            "crates/testkit/src/process/tree.rs"
        ],
        "macOS has no /proc: use `sagamesh_testkit::process`"
    );
}
