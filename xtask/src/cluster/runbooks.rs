//! Runs the commands of the runbooks against the production installation.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};

use super::evidence::is_green;
use super::page::blocks;
use super::shell::Shell;
use crate::tree;

const INDEX: &str = "docs/runbooks/README.md";
/// Production is installed without the Prometheus operator and the observer.
const NOT_INSTALLED: [&str; 2] = ["servicemonitors", "component=observer"];

fn runbooks() -> anyhow::Result<Vec<String>> {
    Ok(tree::paths()?.into_iter().filter(|path| path.starts_with("docs/runbooks/")).collect())
}

/// The lines of a page's shell blocks, each with its continuations.
fn commands(page: &str) -> anyhow::Result<Vec<String>> {
    let script: String = blocks(page, "sh")?.into_values().flatten().collect();
    let line = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    Ok(script.replace("\\\n", "").lines().map(line).collect())
}

/// Runs the `kubectl` commands of every alert, and the blocks of the index. `export` points `meshctl` at a forwarded server.
pub(super) async fn run(shell: &Shell, export: &str) -> anyhow::Result<()> {
    let mut looks = BTreeSet::new();
    for page in runbooks()?.iter().filter(|page| *page != INDEX) {
        looks.extend(commands(page)?.into_iter().filter(|command| command.starts_with("kubectl ")));
    }
    looks.retain(|command| !NOT_INSTALLED.iter().any(|word| command.contains(word)));
    for command in &looks {
        // A healthy log has none of the lines that a runbook searches for.
        let look = command.split(" | grep ").next().unwrap_or_default();
        let found = shell.run(&format!("{look} 2>&1")).await?;
        ensure!(!found.contains("No resources found"), "this finds nothing: {command}");
    }
    let mut index = blocks(INDEX, "sh")?;
    shell
        .run(&index.remove("From your machine").context("the runbooks do not fetch the operator's files")?.concat())
        .await?;
    shell.run("cmp operator.nk keys/operator.nk; cmp ca.crt keys/ca.crt").await?;
    let compare = index.into_values().flatten().find(|block| block.contains("--dir installed"));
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

    fn other_pages() -> Vec<String> {
        [runbooks().unwrap(), vec!["helm/UPGRADING.md".to_owned()]].concat()
    }

    /// The stages run the commands of the installation pages, so identical commands on other pages are covered too.
    #[test]
    fn helm_commands_on_other_pages_match_the_installation_pages() {
        let run: Vec<String> = install_pages().unwrap().iter().flat_map(|page| commands(page).unwrap()).collect();
        for page in other_pages() {
            for command in commands(&page).unwrap() {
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
        for page in other_pages() {
            for command in commands(&page).unwrap().iter().filter(|command| command.starts_with("kubectl ")) {
                let is_placed = command.contains(" --namespace shop ") || command.contains(" --all-namespaces");
                let is_named = command.split(" deployment/").skip(1).all(|name| name.starts_with("shop-"));
                assert!(is_placed && is_named, "{page}: {command}");
            }
        }
    }
}
