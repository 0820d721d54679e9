//! Runs the commands of the runbooks against the production installation.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};

use super::evidence::is_green;
use super::page::{Sections, blocks};
use super::shell::Shell;

const PAGE: &str = "docs/runbooks/README.md";
/// Production is installed without the Prometheus operator and the observer.
const NOT_INSTALLED: [&str; 2] = ["servicemonitors", "component=observer"];

/// The lines of these shell blocks, each with its continuations.
fn commands(sections: Sections) -> Vec<String> {
    let script: String = sections.into_values().flatten().collect();
    let line = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    script.replace("\\\n", "").lines().map(line).collect()
}

/// Runs the `kubectl` commands of every alert, and the blocks of the introduction. `export` points `meshctl` at a forwarded server.
pub(super) async fn run(shell: &Shell, export: &str) -> anyhow::Result<()> {
    let (alerts, mut introduction): (Sections, Sections) =
        blocks(PAGE, "sh")?.into_iter().partition(|(heading, _)| heading.starts_with("Mesh"));
    let mut looks = BTreeSet::from_iter(commands(alerts).into_iter().filter(|command| command.starts_with("kubectl ")));
    looks.retain(|command| !NOT_INSTALLED.iter().any(|word| command.contains(word)));
    for command in &looks {
        // A healthy log has none of the lines that a runbook searches for.
        let look = command.split(" | grep ").next().unwrap_or_default();
        let found = shell.run(&format!("{look} 2>&1")).await?;
        ensure!(!found.contains("No resources found"), "this finds nothing: {command}");
    }
    shell
        .run(
            &introduction
                .remove("From your machine")
                .context("the runbooks do not fetch the operator's files")?
                .concat(),
        )
        .await?;
    shell.run("cmp operator.nk keys/operator.nk; cmp ca.crt keys/ca.crt").await?;
    let compare = introduction.into_values().flatten().find(|block| block.contains("--dir installed"));
    is_green(
        &shell.run(&format!("{export}\n{}", compare.context("the runbooks do not fetch the declarations")?)).await?,
    )?;
    shell.passed(&format!("production: {} commands of the runbooks find what they look for", looks.len()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::page::install_pages;

    const OTHER_PAGES: [&str; 2] = [PAGE, "helm/UPGRADING.md"];

    fn commands_of(page: &str) -> Vec<String> {
        commands(blocks(page, "sh").unwrap())
    }

    /// The stages run the commands of the installation pages, so identical commands on other pages are covered too.
    #[test]
    fn helm_commands_on_other_pages_match_the_installation_pages() {
        let run: Vec<String> = install_pages().unwrap().iter().flat_map(|page| commands_of(page)).collect();
        for page in OTHER_PAGES {
            for command in commands_of(page) {
                let changes = ["install", "upgrade", "rollback"]
                    .iter()
                    .any(|subcommand| command.starts_with(&format!("helm {subcommand} ")));
                assert!(
                    !changes || run.contains(&command),
                    "{page} has a command that no installation page has: {command}"
                );
            }
        }
    }

    #[test]
    fn other_pages_use_the_production_namespace_and_names() {
        for page in OTHER_PAGES {
            for command in commands_of(page).iter().filter(|command| command.starts_with("kubectl ")) {
                let is_placed = command.contains(" --namespace shop ") || command.contains(" --all-namespaces");
                let is_named = command.split(" deployment/").skip(1).all(|name| name.starts_with("shop-"));
                assert!(is_placed && is_named, "{page}: {command}");
            }
        }
    }
}
