//! A team's project as a release left it: with contracts that it has pulled from another team, and a `handlers.lock.json`.

use std::fs;
use std::path::Path;

use acceptance::shop::snapshot;
use anyhow::{Result, ensure};
use sagamesh_testkit::scratch;
use tokio::process::Command;

use super::projects::meshctl_in;
use super::tools::{MESHCTL, ensure_includes, output, unpack};

/// The project, the publisher's contracts, and the release's own description of the events.
const TEAMS: &str = "teams.tar.gz";
const PROJECT: &str = "reports";
const PUBLISHER: &str = "contracts";
const DOCS: &str = "docs.json";

const MANIFEST: &str =
    "[project]\nname = 'reports'\n\n[services.reports]\nsubscribers = 'subscribers.toml'\ncommand = ['true']\n";
const KEPT: (&str, &str) = ("count-member", "members.member_joined.v1");
/// The release removes this subscriber again, so that only the lock remembers its name.
const REMOVED: (&str, &str) = ("count-credit", "credits.credit_granted.v1");

fn write_subscribers(project: &Path, subscribers: &[(&str, &str)]) -> Result<()> {
    let table = |(name, event): &(&str, &str)| format!("[subscribers.{name}]\nevent = '{event}'\nurl = '/{name}'\n");
    Ok(fs::write(project.join("subscribers.toml"), String::from_iter(subscribers.iter().map(table)))?)
}

pub(super) async fn record(checkout: &Path, folder: &Path) -> Result<()> {
    let scratch = scratch::dir("teams")?;
    let files = scratch.path();
    let project = scratch.path().join(PROJECT);
    let meshctl = |line| meshctl_in(&checkout.join("target/debug/meshctl"), &project, line);
    output(Command::new("cp").arg("-R").arg(checkout.join("examples/polyglot").join(PUBLISHER)).arg(files)).await?;
    fs::create_dir(&project)?;
    fs::write(project.join("mesh.toml"), MANIFEST)?;
    write_subscribers(&project, &[KEPT, REMOVED])?;
    output(&mut meshctl("contracts pull ../contracts")).await?;
    output(&mut meshctl("sync")).await?;
    write_subscribers(&project, &[KEPT])?;
    output(&mut meshctl("sync")).await?;
    fs::write(files.join(DOCS), output(&mut meshctl("contracts docs --json")).await?)?;
    let mut tar = snapshot::pack(&folder.join(TEAMS), files);
    tar.args([PROJECT, PUBLISHER, DOCS]);
    output(&mut tar.into()).await.map(drop)
}

/// Today's `meshctl` works from the pulled contracts, knows their source, and holds the code to the lock.
pub(super) async fn check(release: &Path) -> Result<()> {
    let folder = unpack(&release.join(TEAMS)).await?;
    let files = folder.path();
    let project = folder.path().join(PROJECT);
    let meshctl = |line| meshctl_in(MESHCTL.as_ref(), &project, line);
    for line in ["check --only contracts", "sync"] {
        output(&mut meshctl(line)).await?;
    }
    ensure_includes(&serde_json::from_str(&output(&mut meshctl("contracts docs --json")).await?)?, &files.join(DOCS))?;
    let pulled = output(&mut meshctl("contracts pull")).await?;
    ensure!(pulled.contains("up to date"), "{pulled}");

    write_subscribers(&project, &[KEPT, ("add-credit", REMOVED.1)])?;
    let refusal = format!("{:?}", output(&mut meshctl("sync")).await);
    ensure!(
        refusal.contains("`count-credit` on credits.credit_granted seems to be renamed to `add-credit`"),
        "{refusal}"
    );
    Ok(())
}
