//! Runs the parts of `docs/install/` that start from an empty cluster, and checks their results.

use super::evidence::{has_captured, is_green, nothing_has_failed};
use super::page::Page;
use super::shell::Shell;
use super::{given, nodes, own_chart, production, project, release};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Stage {
    /// A Python and a TypeScript project from two repositories: a trial, then upgrade, rollback, and failed and refused deployments under load
    Project,
    /// One service of the Python project in a team's own chart: install and upgrade
    OwnChart,
    /// The shop with servers of its own, and a first order
    Trial,
    /// The shop in production, a team's subscriber, upgrade, rollback, a new key and new certificates under load, uninstall
    Production,
    /// The Python project on three nodes under load: one is drained, another is cut off, and a deployment fails and is rolled back
    Nodes,
}

impl Stage {
    pub(super) fn has_shop(self) -> bool {
        matches!(self, Self::Trial | Self::Production)
    }

    pub(super) async fn run(self, shell: &Shell) -> anyhow::Result<()> {
        let namespaces: &[&str] = match self {
            Self::Project => &project::NAMESPACES,
            Self::OwnChart => &own_chart::NAMESPACES,
            Self::Nodes => &["travel"],
            Self::Trial => &["shop"],
            Self::Production => &production::NAMESPACES,
        };
        let page = if self.has_shop() { Page::read_for_shop()? } else { Page::read()? };
        release::unpack(shell, &page).await?;
        if self != Self::Nodes {
            // The pages ask for this on a cluster with fewer than three nodes.
            shell.run("sed -i 's/minNodes: 3/minNodes: 1/' source/helm/examples/*.yaml").await?;
        }
        if self.has_shop() {
            release::copy_images(shell, &page.trial[0]).await?;
        }
        given::namespaces(shell, namespaces).await?;
        let ended = match self {
            Self::Project => project::run(shell, &page).await,
            Self::OwnChart => own_chart::run(shell, &page).await,
            Self::Nodes => nodes::run(shell, &page).await,
            Self::Trial => trial(shell, &page).await,
            Self::Production => production::run(shell, &page).await,
        };
        if ended.is_err() {
            self.keep_evidence(shell).await?;
        }
        // The added nodes have stopped, so their pods could not be deleted. They end with the cluster.
        if self != Self::Nodes {
            shell.run(&format!("kubectl delete namespace {}", namespaces.join(" "))).await?;
        }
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

async fn trial(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [_images, install, forward, order, remove] = &page.trial;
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
