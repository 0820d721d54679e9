//! Adds a node to the cluster, in a network namespace of its own, and can cut its cable.
//!
//! The namespace of the control plane routes between the nodes.

use std::fs;

use sagamesh_testkit::install;

use super::images::{PAUSE, REGISTRY};
use super::node::{self, Node};
use super::shell::{Running, Shell};

pub(super) struct Worker {
    pub(super) name: String,
    _daemons: Running,
}

impl Worker {
    /// Starts three nodes with the images of the project `travel`, and keeps new pods off the first one.
    pub(super) async fn three(shell: &Shell) -> anyhow::Result<[Self; 3]> {
        let export = format!(
            r#"ctr -n k8s.io images export "$STATE/images.tar" {PAUSE} \
              $(ctr -n k8s.io images list --quiet | grep -E '^{REGISTRY}/(nats|travel/|sagamesh/(meshctl|sidecar))')
            kubectl taint node node node-role.kubernetes.io/control-plane:NoSchedule"#
        );
        shell.run(&export).await?;
        let workers = [Self::start(shell, 1).await?, Self::start(shell, 2).await?, Self::start(shell, 3).await?];
        shell.run("kubectl wait --for=condition=Ready nodes --all --timeout=120s").await?;
        Ok(workers)
    }

    async fn start(shell: &Shell, number: u8) -> anyhow::Result<Self> {
        let name = format!("node-{number}");
        let [gateway, address] = [1, 2].map(|host| format!("10.245.{number}.{host}"));
        let folder = shell.state.join(&name);
        let run = format!("/run/{name}");
        let cgroup = format!("/{name}");
        let node = Node { number, address: address.clone(), folder, run, cgroup };
        node::configure(&node, &shell.state, &install::kubernetes().await?.debian)?;
        let [kubelet, proxy] = node.agents(&shell.state);
        let socket = node.socket();
        let log = |program: &str| format!("> '{}' 2>&1", shell.logs.join(format!("{program}-{number}.log")).display());
        let script = format!(
            "{}\ncontainerd --config containerd.toml {} &\nuntil ctr --address {socket} version; do sleep 1; done
            {kubelet} {} &\nuntil kubectl get node {name}; do sleep 1; done\n{proxy} {}",
            include_str!("worker.sh"),
            log("containerd"),
            log("kubelet"),
            log("kube-proxy"),
        );
        fs::write(node.folder.join("start.sh"), script)?;
        let daemons = shell.start(&format!(
            r#"cd "$STATE/{name}"
            NAME={name} ADDRESS={address} GATEWAY={gateway} unshare --net --uts --mount --propagation slave bash start.sh"#
        ))?;
        shell.until(&format!("ctr --address {socket} version"), |_| true).await?;
        let connect = format!(
            r#"ctr --address {socket} -n k8s.io images import "$STATE/images.tar"
            ip address add {gateway}/24 dev {name}
            ip link set {name} up
            ip route add 10.244.{number}.0/24 via {address}"#
        );
        shell.run(&connect).await?;
        shell.until(&format!("kubectl get node {name}"), |_| true).await?;
        Ok(Self { name, _daemons: daemons })
    }

    /// Drops every packet from and to the node, so that no peer gets an error.
    pub(super) async fn cut_off(&self, shell: &Shell) -> anyhow::Result<()> {
        self.firewall(shell, "--insert").await
    }

    pub(super) async fn reconnect(&self, shell: &Shell) -> anyhow::Result<()> {
        self.firewall(shell, "--delete").await
    }

    async fn firewall(&self, shell: &Shell, change: &str) -> anyhow::Result<()> {
        let rule =
            |(chain, side)| format!("iptables --table mangle {change} {chain} {side} {} --jump DROP\n", self.name);
        shell
            .run(&[("PREROUTING", "--in-interface"), ("POSTROUTING", "--out-interface")].map(rule).concat())
            .await
            .map(drop)
    }
}
