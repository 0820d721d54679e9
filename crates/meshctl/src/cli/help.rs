//! Groups the subcommands in `meshctl --help` by task. clap has headings for flags only.

use clap::Command;
use project::Project;

const SHOP: &str = "Shop";

const GROUPS: [(&str, &[&str]); 5] = [
    ("Build", &["init", "new", "sync", "dev", "demo", "graph", "contracts", "explore", "upgrade", "completions"]),
    ("Debug", &["doctor", "flows", "observer", "capture", "replay"]),
    ("Repair", &["dead", "outbox", "subscribers", "reconcile", "erase"]),
    ("Deploy", &["streams", "retire", "nats", "secrets", "relay"]),
    (SHOP, &["order", "load"]),
];

/// Whether the working directory is in the shop, or in no project, where commands fall back to the shop.
pub(super) fn is_in_shop() -> bool {
    Project::find(None).is_ok_and(|project| project.is_none_or(|project| project.demo.is_shop()))
}

/// Replaces clap's list of subcommands. Those that it leaves out still run.
pub(super) fn grouped(command: Command, is_in_shop: bool) -> Command {
    let (heading, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    let row = |name: &&str| {
        let subcommand = command.find_subcommand(name)?;
        let aliases: String = subcommand.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")).collect();
        Some(format!("\n  {literal}{name:<12}{literal:#} {}{aliases}", subcommand.get_about()?))
    };
    let section = |(task, names): &(&str, &[&str])| {
        let rows: String = names.iter().filter_map(row).collect();
        (!rows.is_empty()).then(|| format!("{heading}{task} commands:{heading:#}{rows}"))
    };
    let sections: Vec<_> = GROUPS.iter().filter(|(task, _)| is_in_shop || *task != SHOP).filter_map(section).collect();
    command
        .mut_subcommands(|subcommand| subcommand.hide(true))
        .override_usage("meshctl [OPTIONS] <COMMAND>")
        .before_help(sections.join("\n\n"))
        .help_template("{about}\n\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}")
}
