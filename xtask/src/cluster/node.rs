//! Starts the control plane and the first node: etcd, the API server, controllers, scheduler, containerd, kubelet, kube-proxy
//! and CoreDNS.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::{Value, json};
use tokio::process::Child;

use super::host::{NODE, PODS, SERVICES};
use super::images::{self, PAUSE};
use super::shell::Shell;

/// Enough for all stages: a volume is not reused.
const VOLUMES: usize = 16;

/// The places in which one node differs from another.
pub(super) struct Node {
    /// 0 for the node of the control plane.
    pub(super) number: u8,
    pub(super) address: String,
    /// The folder of its configuration and its data.
    pub(super) folder: PathBuf,
    /// The folder of containerd's socket and state.
    pub(super) run: String,
    pub(super) cgroup: String,
}

impl Node {
    pub(super) fn socket(&self) -> String {
        format!("{}/containerd.sock", self.run)
    }

    /// The command lines of kubelet and kube-proxy, to run in its folder.
    pub(super) fn agents(&self, state: &Path) -> [String; 2] {
        let config = state.join("kubeconfig");
        let folder = self.folder.display();
        let config = config.display();
        let address = &self.address;
        [
            format!(
                "kubelet --kubeconfig {config} --config kubelet.yaml --root-dir {folder}/kubelet --cert-dir {folder}/pki \
                 --node-ip {address}"
            ),
            // With any other conntrack table size than 0, kube-proxy would resize the table of the whole host.
            format!(
                "kube-proxy --kubeconfig {config} --cluster-cidr {PODS} --conntrack-max-per-core 0 --oom-score-adj 0 \
                 --iptables-localhost-nodeports=false"
            ),
        ]
    }
}

/// Starts everything, imports the images, and waits until pods can run.
pub(super) async fn start(shell: &Shell, debian: &Path) -> anyhow::Result<Vec<Child>> {
    credentials(shell).await?;
    let address = NODE.to_owned();
    let folder = shell.state.clone();
    let node = Node { number: 0, address, folder, run: "/run/containerd".to_owned(), cgroup: "/".to_owned() };
    configure(&node, &shell.state, debian)?;
    configure_names(&shell.state)?;
    let api_server = format!(
        "kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {NODE} --bind-address {NODE} \
         --tls-cert-file node.crt --tls-private-key-file node.key --token-auth-file tokens --authorization-mode RBAC \
         --service-cluster-ip-range {SERVICES} --service-account-issuer https://kubernetes.default.svc \
         --service-account-key-file node.key --service-account-signing-key-file node.key \
         --kubelet-preferred-address-types InternalIP"
    );
    let mut daemons = spawn(shell, &["etcd --data-dir etcd", "containerd --config containerd.toml", &api_server])?;
    shell.until("ctr version", |_| true).await?;
    images::import(shell).await?;
    shell.until("kubectl get --raw /readyz", |_| true).await?;

    let controllers = "kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 \
         --root-ca-file node.crt --service-account-private-key-file node.key --flex-volume-plugin-dir /run/plugins";
    let scheduler = "kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0";
    let [kubelet, proxy] = node.agents(&shell.state);
    daemons.extend(spawn(shell, &[controllers, scheduler, &kubelet])?);
    shell.until("kubectl get node node", |_| true).await?;
    daemons.extend(spawn(shell, &[&proxy, "coredns -conf Corefile"])?);
    shell.create(&storage(&shell.state)?).await?;
    shell.run("kubectl wait --for=condition=Ready node/node --timeout=120s").await?;
    shell.until("kubectl get serviceaccount default", |_| true).await?;
    shell.passed("the cluster is up");
    Ok(daemons)
}

/// Starts command lines in the state folder.
fn spawn(shell: &Shell, lines: &[&str]) -> anyhow::Result<Vec<Child>> {
    let one = |line: &&str| -> anyhow::Result<Child> {
        let mut words = line.split_whitespace();
        let program = words.next().unwrap_or_default();
        let log = File::create(shell.logs.join(format!("{program}.log")))?;
        let mut command = shell.command(program);
        command.args(words).current_dir(&shell.state).stdout(log.try_clone()?).stderr(log);
        command.spawn().with_context(|| format!("cannot start {program}"))
    };
    lines.iter().map(one).collect()
}

/// Creates one certificate and one admin token for all components, since only this process can reach the cluster.
async fn credentials(shell: &Shell) -> anyhow::Result<()> {
    let generate = format!(
        r#"cd "$STATE"
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=node -addext subjectAltName=IP:{NODE},IP:10.96.0.1 \
          -keyout node.key -out node.crt
        echo "$(openssl rand -hex 16),admin,admin,system:masters" > tokens"#
    );
    shell.run(&generate).await?;
    let tokens = fs::read_to_string(shell.state.join("tokens"))?;
    let cluster =
        json!({ "server": format!("https://{NODE}:6443"), "certificate-authority": shell.state.join("node.crt") });
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "node",
        "contexts": [{ "name": "node", "context": { "cluster": "node", "user": "admin" } }],
        "users": [{ "name": "admin", "user": { "token": tokens.split(',').next() } }],
        "clusters": [{ "name": "node", "cluster": cluster }],
    });
    fs::write(shell.state.join("kubeconfig"), config.to_string())?;
    shell.run(r#"chmod 600 "$KUBECONFIG""#).await.map(drop)
}

pub(super) fn configure(node: &Node, state: &Path, debian: &Path) -> anyhow::Result<()> {
    let Node { number, address, folder, run, cgroup } = node;
    let socket = node.socket();
    let bridge = json!({
        "type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
        "ipam": { "type": "host-local", "subnet": format!("10.244.{number}.0/24") },
    });
    fs::create_dir_all(folder.join("cni"))?;
    let network = json!({ "cniVersion": "0.4.0", "name": "pods", "plugins": [bridge] });
    fs::write(folder.join("cni/10.conflist"), network.to_string())?;
    // The plugin `opt` would make a folder on the host.
    let unused = ["aufs", "btrfs", "zfs", "devmapper"].map(|name| format!("io.containerd.snapshotter.v1.{name}"));
    let disabled = json!([&unused[..], &["io.containerd.internal.v1.opt".to_owned()]].concat());
    let root = folder.join("containerd");
    let plugins = debian.join("usr/lib/cni");
    let networks = folder.join("cni");
    let containerd = format!(
        "version = 2\nroot = {root:?}\nstate = {run:?}\ngrpc.address = {socket:?}\ndisabled_plugins = {disabled}\n\
         [plugins.\"io.containerd.grpc.v1.cri\"]\n\
         sandbox_image = {PAUSE:?}\nrestrict_oom_score_adj = true\ndisable_apparmor = true\n\
         cni = {{ bin_dir = {plugins:?}, conf_dir = {networks:?} }}\n"
    );
    fs::write(folder.join("containerd.toml"), containerd)?;
    let kubelet = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": format!("unix://{socket}"), "cgroupDriver": "cgroupfs", "cgroupRoot": cgroup,
        "address": address, "clusterDNS": [NODE], "clusterDomain": "cluster.local", "resolvConf": "",
        "oomScoreAdj": 0, "protectKernelDefaults": true, "failSwapOn": false, "maxOpenFiles": 20_000,
        "volumePluginDir": "/run/plugins", "podLogsDir": state.join(format!("pods/{number}")),
        "imageGCHighThresholdPercent": 100, "evictionHard": { "memory.available": "100Mi" },
        // How soon a pod sees a changed Secret. The default is a minute.
        "syncFrequency": "10s",
        "authentication": { "anonymous": { "enabled": true }, "webhook": { "enabled": false } },
        "authorization": { "mode": "AlwaysAllow" },
    });
    Ok(fs::write(folder.join("kubelet.yaml"), format!("---\n{kubelet}"))?)
}

fn configure_names(state: &Path) -> anyhow::Result<()> {
    let names = format!(
        "cluster.local:53 in-addr.arpa:53 {{\n bind {NODE}\n errors\n kubernetes cluster.local in-addr.arpa {{\n  \
         kubeconfig kubeconfig node\n }}\n}}\n.:53 {{\n bind {NODE}\n template ANY ANY {{\n  rcode NXDOMAIN\n }}\n}}\n"
    );
    Ok(fs::write(state.join("Corefile"), names)?)
}

/// A default storage class, with volumes that are folders.
fn storage(state: &Path) -> anyhow::Result<Vec<Value>> {
    let mut objects = vec![json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
        "metadata": { "name": "local", "annotations": { "storageclass.kubernetes.io/is-default-class": "true" } },
    })];
    let anywhere = json!([{ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "Exists" }] }]);
    for number in 0..VOLUMES {
        let folder = state.join(format!("volumes/{number}"));
        fs::create_dir_all(&folder)?;
        objects.push(json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": format!("volume-{number}") },
            "spec": {
                "storageClassName": "local", "capacity": { "storage": "20Gi" }, "accessModes": ["ReadWriteOnce"],
                "local": { "path": folder }, "nodeAffinity": { "required": { "nodeSelectorTerms": anywhere } },
            },
        }));
    }
    Ok(objects)
}
