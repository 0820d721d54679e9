//! Runs the parts of `docs/install.md` that start from an empty cluster, and checks their results.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::ensure;

use super::evidence::{has_captured, is_green, nothing_has_failed};
use super::images::{NEXT, TEAM_NEXT, TEAM_TAG};
use super::page::Page;
use super::shell::Shell;
use super::{given, production, sidecar};
use crate::tree;

/// Words that an installation of another project must not contain.
const SHOP_WORDS: [&str; 5] = ["shop", "orders", "payments", "inventory", "notifications"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Stage {
    /// The shop with servers of its own, and a first order
    Trial,
    /// The shop in production, a team's subscriber, upgrade, rollback, a new key and new certificates under load, uninstall
    Production,
    /// The project of `meshctl init`, with the observer, upgrade and rollback
    Project,
    /// A TypeScript service with its sidecar, signed requests and a rollout; alone, it needs no program but meshctl
    Sidecar,
}

impl Stage {
    pub(super) async fn run(self, shell: &Shell) -> anyhow::Result<()> {
        let namespaces: &[&str] = match self {
            Self::Trial => &["shop"],
            Self::Production => &["shop", "loyalty"],
            Self::Project => &["travel"],
            Self::Sidecar => &[sidecar::NAMESPACE],
        };
        let page = Page::read()?;
        prepare_working_directory(shell).await?;
        given::namespaces(shell, namespaces).await?;
        let ended = match self {
            Self::Trial => trial(shell, &page).await,
            Self::Production => production::run(shell, &page).await,
            Self::Project => project(shell, &page).await,
            Self::Sidecar => sidecar::run(shell).await,
        };
        if ended.is_err() {
            self.keep_evidence(shell).await?;
        }
        shell.run(&format!("kubectl delete namespace {}", namespaces.join(" "))).await?;
        ended
    }

    async fn keep_evidence(self, shell: &Shell) -> anyhow::Result<()> {
        let folder = shell.logs.join(format!("{self:?}").to_lowercase());
        let script = format!(
            r#"cp -R "$STATE/pods" '{0}'
            kubectl get pods,jobs,events --all-namespaces > '{0}/objects.txt'"#,
            folder.display()
        );
        shell.attempt(&script).await.map(drop)
    }
}

/// Fills the working directory with the files that the commands need. The charts are copied, because an upgrade changes their
/// version.
async fn prepare_working_directory(shell: &Shell) -> anyhow::Result<()> {
    fs::remove_dir_all(&shell.desk)?;
    fs::create_dir(&shell.desk)?;
    for name in ["events", "examples", "mesh.toml"] {
        symlink(tree::root().join(name), shell.desk.join(name))?;
    }
    symlink(shell.state.join("travel"), shell.desk.join("travel"))?;
    shell.run(&format!("cp -R '{0}/helm' '{0}/nats' .", tree::root().display())).await?;
    // The page asks for this on a cluster with fewer than three nodes.
    shell.run("sed -i 's/minNodes: 3/minNodes: 1/' helm/examples/*.yaml").await.map(drop)
}

async fn trial(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [install, forward, order, remove] = &page.trial;
    shell.run(install).await?;
    nothing_has_failed(shell, "shop").await?;
    shell.passed("trial: installed, and no pod failed or restarted");
    let _forwarded = shell.forward(forward, &[8081, 8082, 8083]).await?;
    shell.run(order).await?;
    let listed = "curl --silent 'http://localhost:8081/orders?customer_id=0197b7a0-0000-7000-8000-000000000001'";
    shell.until(listed, |orders| orders.contains(r#""confirmed""#)).await?;
    is_green(&shell.run(&page.meshctl[0]).await?)?;
    has_captured(shell, "orders.order_confirmed")?;
    let _nats =
        shell.forward("kubectl --namespace shop port-forward statefulset/shop-dev-nats 4222 &", &[4222]).await?;
    is_green(&shell.run("meshctl doctor --nats-url nats://localhost:4222").await?)?;
    shell.passed("trial: the order is confirmed and captured; doctor is green in the pod and outside");
    shell.run(remove).await?;
    shell.until("kubectl --namespace shop get all,persistentvolumeclaims --output name", str::is_empty).await?;
    shell.passed("trial: nothing is left");
    Ok(())
}

async fn project(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    given::databases(shell, &["travel"]).await?;
    shell.run(&page.project[0]).await?;
    nothing_has_failed(shell, "travel").await?;
    shell.passed("project: installed, and no pod failed or restarted");
    let trip = r#"{"traveller": "Ada", "flight": "XY100", "seats": 2}"#;
    let request = format!(
        "curl -sS --fail-with-body -H 'Content-Type: application/json' -d '{trip}' http://trips.travel.svc/trips"
    );
    shell.run(&request).await?;
    let observer = r#"curl -sS --fail-with-body -H "Authorization: Bearer $(cat travel/keys/values/observer-tokens/viewers)" \
        http://mesh-observer.travel.svc/api/v1"#;
    let mut seen = shell.until(&format!("{observer}/flows"), |flows| flows.contains(r#""completed""#)).await?;
    seen += &shell
        .until(&format!("{observer}/graph"), |graph| graph.contains("flights") && graph.contains("trips"))
        .await?;

    let meshctl = "kubectl --namespace travel exec deployment/mesh-toolbox -- /app";
    let findings = shell.run(&format!("{meshctl} doctor --probe 2>&1")).await?;
    is_green(&findings)?;
    shell.run(&format!("{meshctl} capture --since 1h --output - > flows.jsonl")).await?;
    let captured = has_captured(shell, "flights.flight_booked")?;
    ensure!(!captured.contains(r#""Ada"#), "the capture has a personal field in the clear");
    seen += &findings;
    seen += &shell.run(&format!("{meshctl} graph 2>&1; {meshctl} streams diff 2>&1")).await?;
    seen += &shell.run("kubectl --namespace travel get all,configmaps,networkpolicies --output yaml").await?;
    seen += &shell
        .run("kubectl --namespace travel get secrets; kubectl --namespace travel logs deployment/mesh-observer")
        .await?;
    for line in seen.lines() {
        ensure!(!SHOP_WORDS.iter().any(|word| line.contains(word)), "a trace of the shop: {line}");
    }
    shell.passed("project: the observer shows the trip; doctor is green; there is no trace of the shop");
    upgrade_project(shell, page).await
}

async fn upgrade_project(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [_, upgrade, rollback] = &page.project;
    let versions = r#"kubectl --namespace travel get statefulset/nats deployment/flights deployment/trips \
        --output 'jsonpath={.items[*].metadata.labels.app\.kubernetes\.io/version}'"#;
    production::set_version(shell, NEXT).await?;
    for (block, of_trips) in [(upgrade, TEAM_NEXT), (rollback, TEAM_TAG)] {
        shell.run(block).await?;
        let found = shell.run(versions).await?;
        ensure!(found.split(' ').eq([NEXT, TEAM_NEXT, of_trips]), "NATS, flights and trips have the versions {found}");
    }
    shell
        .until("kubectl --namespace travel exec deployment/mesh-toolbox -- /app doctor --probe", |found| {
            is_green(found).is_ok()
        })
        .await?;
    shell.passed("project: upgraded, and one service is rolled back");
    Ok(())
}
