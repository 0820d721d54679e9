//! Groups the subcommands in `meshctl --help` by task, since clap has headings for flags only, and hides the flags that a
//! subcommand has no use for.

use clap::{Arg, Command};

const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Build",
        &["init", "new", "sync", "check", "dev", "demo", "graph", "contracts", "explore", "upgrade", "completions"],
    ),
    ("Debug", &["doctor", "flows", "observer", "capture", "replay"]),
    ("Repair", &["dead", "outbox", "subscribers", "reconcile", "erase"]),
    ("Deploy", &["streams", "retire", "nats", "secrets", "run", "digest", "sidecar"]),
];

/// The subcommands that reach no running mesh through the global flags. The sidecar has a service's flags of the same names.
const WITHOUT_MESH: [&str; 13] = [
    "init",
    "new",
    "sync",
    "upgrade",
    "dev",
    "demo",
    "explore",
    "replay",
    "secrets",
    "run",
    "digest",
    "sidecar",
    "completions",
];

/// Hides the flags that select a running mesh from the help of [`WITHOUT_MESH`]. They are still accepted there, because scripts
/// pass the same flags to every subcommand.
pub(super) fn without_unused_flags(command: Command) -> Command {
    let selects_mesh = |flag: &&Arg| flag.get_id() == "state_dir" || flag.get_id().as_str().starts_with("nats_");
    let flags = Vec::from_iter(command.get_arguments().filter(selects_mesh).cloned());
    WITHOUT_MESH.iter().fold(command, |command, &name| {
        // `dev` keeps its run in the state directory.
        let unused = flags.iter().filter(|flag| name != "dev" || flag.get_id() != "state_dir");
        // clap passes a global flag down only to the subcommands that lack it.
        command.mut_subcommand(name, |subcommand| subcommand.args(unused.map(|flag| flag.clone().hide(true))))
    })
}

/// Replaces clap's list of subcommands.
pub(super) fn grouped(command: Command) -> Command {
    let heading = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let row = |name: &&str| {
        Some(format!("\n  {literal}{name:<12}{literal:#} {}", command.find_subcommand(name)?.get_about()?))
    };
    let section = |(task, names): &(&str, &[&str])| {
        let rows: String = names.iter().filter_map(row).collect();
        (!rows.is_empty()).then(|| format!("{heading}{task} commands:{heading:#}{rows}"))
    };
    let sections: Vec<_> = GROUPS.iter().filter_map(section).collect();
    command
        .mut_subcommands(|subcommand| subcommand.hide(true))
        .override_usage("meshctl [OPTIONS] <COMMAND>")
        .before_help(sections.join("\n\n"))
        .help_template("{about}\n\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}")
}
