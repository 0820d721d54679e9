//! Checks the host's prerequisites, and isolates the cluster so that it cannot change the host.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use sagamesh_testkit::wait;
use tokio::process::Command;

/// The node's address, in the network of its pods.
pub(super) const NODE: &str = "10.244.0.1";
/// The pods of all nodes. The third number tells the node.
pub(super) const PODS: &str = "10.244.0.0/16";
pub(super) const SERVICES: &str = "10.96.0.0/16";
pub(super) const SYSTEM_PATH: [&str; 4] = ["/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// The required programs, each with its Debian package.
const PROGRAMS: [(&str, &str); 11] = [
    ("unshare", "util-linux"),
    ("setpriv", "util-linux"),
    ("mount", "mount"),
    ("hostname", "hostname"),
    ("ip", "iproute2"),
    ("openssl", "openssl"),
    ("curl", "curl"),
    ("jq", "jq"),
    ("tar", "tar"),
    ("ldd", "libc-bin"),
    ("readelf", "binutils"),
];
const CONTROLLERS: [&str; 7] = ["cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "pids"];
/// The host-wide sysctls that kubelet requires.
const KUBELET_WANTS: [(&str, &str); 6] = [
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];
/// The sysctls that kube-proxy and the pod network would write.
const NETWORK_SYSCTLS: [&str; 3] =
    ["net/netfilter/nf_conntrack_max", "net/netfilter/nf_conntrack_buckets", "net/ipv4/ip_forward"];

/// Fails with a list of all missing prerequisites.
pub(super) fn check() -> anyhow::Result<()> {
    let has = |program: &str| SYSTEM_PATH.iter().any(|folder| Path::new(folder).join(program).is_file());
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let lacking = lacking(rustix::process::geteuid().is_root(), &cgroups, has);
    ensure!(lacking.is_empty(), "a cluster needs what this machine lacks:\n  {}", lacking.join("\n  "));
    Ok(())
}

fn lacking(is_root: bool, cgroups: &str, has: impl Fn(&str) -> bool) -> Vec<String> {
    let mut lacking = Vec::from_iter((!is_root).then(|| "root, for namespaces and cgroups".to_owned()));
    let mounted: Vec<&str> = hierarchies(cgroups).flat_map(|(controllers, _)| controllers.split(',')).collect();
    let missing: Vec<&str> = CONTROLLERS.into_iter().filter(|controller| !mounted.contains(controller)).collect();
    if !missing.is_empty() {
        let missing = missing.join(", ");
        lacking.push(format!("cgroup v1 with {missing}: boot Linux with systemd.unified_cgroup_hierarchy=0"));
    }
    let programs = PROGRAMS.into_iter().filter(|(program, _)| !has(program));
    lacking.extend(programs.map(|(program, package)| format!("{program}: run `apt-get install {package}`")));
    lacking
}

/// The controllers of each cgroup v1 hierarchy in `/proc/self/cgroup`, and this process's path in it.
fn hierarchies(cgroups: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = cgroups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    lines.filter(|(controllers, _)| !controllers.is_empty())
}

/// The cluster's cgroups, by controller. They are nested in this process's cgroups, so the same limits apply.
pub(super) struct Cgroups(BTreeMap<String, PathBuf>);

impl Cgroups {
    pub(super) fn create() -> anyhow::Result<Self> {
        let mut created = Self(BTreeMap::new());
        for (controllers, place) in hierarchies(&fs::read_to_string("/proc/self/cgroup")?) {
            let ours = PathBuf::from(format!("/sys/fs/cgroup/{}{place}", controllers.trim_start_matches("name=")));
            let folder = ours.join(format!("sagamesh-cluster-{}", std::process::id()));
            fs::create_dir(&folder).with_context(|| format!("cannot make the cgroup {}", folder.display()))?;
            created.0.insert(controllers.to_owned(), folder.clone());
            // A new cpuset has no CPUs and accepts no process until it gets some.
            for file in ["cpuset.cpus", "cpuset.mems"].into_iter().filter(|file| ours.join(file).exists()) {
                fs::write(folder.join(file), fs::read(ours.join(file))?)?;
            }
        }
        Ok(created)
    }

    /// A cgroup can be removed once its processes have ended, so this also waits for the end of the cluster.
    pub(super) async fn remove(self) -> anyhow::Result<()> {
        let removed = || async { self.0.values().try_for_each(|folder| remove_cgroup(folder)) };
        Ok(wait::until("the cluster's processes to end", Duration::from_secs(60), removed).await?)
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        // Cleans up after a `create` that failed halfway. `remove` reports its own errors.
        self.0.values().for_each(|folder| drop(remove_cgroup(folder)));
    }
}

fn remove_cgroup(folder: &Path) -> std::io::Result<()> {
    if !folder.exists() {
        return Ok(());
    }
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_cgroup(&entry.path())?;
        }
    }
    fs::remove_dir(folder)
}

/// A command that runs its further arguments in the cgroups and in new namespaces, and ends when this process does.
pub(super) fn isolated(cgroups: &Cgroups, debian: &Path, state: &Path) -> Command {
    const JOIN: &str = r#"while [ "$1" != -- ]; do echo $$ > "$1/cgroup.procs" || exit; shift; done; shift; exec "$@""#;
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "sh", "-c", JOIN, "sh"]).args(cgroups.0.values()).arg("--");
    command.args(["unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup"]);
    command.args(["--fork", "--kill-child", "--mount-proc", "bash", "-c", include_str!("enter.sh"), "enter"]);
    let path = std::env::var("PATH").unwrap_or_default();
    command.env("PATH", format!("{path}:{}", SYSTEM_PATH.join(":"))).env("TMPDIR", state);
    command.env("NODE", NODE).env("SERVICES", SERVICES).env("DEBIAN", debian);
    command.env("CONTROLLERS", Vec::from_iter(cgroups.0.keys().cloned()).join(" "));
    command.env("KUBELET_WANTS", KUBELET_WANTS.map(|(name, value)| format!("{name}={value}")).join(" "));
    command
}

/// Whether this process is in the namespaces of [`isolated`].
pub(super) fn is_isolated() -> bool {
    let first = fs::read_to_string("/proc/1/comm").unwrap_or_default();
    first.trim() == "catatonit" && Path::new("/sys/class/net/cni0").exists() && Path::new("/run/bin/iptables").exists()
}

/// A snapshot of the host settings that a Kubernetes node would change.
pub(super) struct Settings(BTreeMap<&'static str, String>);

impl Settings {
    pub(super) fn read() -> Self {
        let names = KUBELET_WANTS.into_iter().map(|(name, _)| name).chain(NETWORK_SYSCTLS);
        let read = |name| Some((name, fs::read_to_string(Path::new("/proc/sys").join(name)).ok()?));
        let mut settings: BTreeMap<_, _> = names.filter_map(read).collect();
        let interfaces = fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
        let mut interfaces: Vec<_> = interfaces.map(|interface| interface.file_name()).collect();
        interfaces.sort();
        settings.insert("the network interfaces", format!("{interfaces:?}"));
        Self(settings)
    }

    pub(super) fn are_unchanged(&self) -> anyhow::Result<()> {
        let now = Self::read().0;
        for (name, before) in &self.0 {
            ensure!(now.get(name) == Some(before), "{name} changed on the host from {before:?} to {:?}", now.get(name));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_missing_prerequisites_are_reported_at_once() {
        let version_1 =
            "7:name=systemd:/\n6:pids:/\n5:freezer:/\n4:devices:/\n3:memory:/a\n2:cpuset:/\n1:cpu,cpuacct:/\n0::/\n";
        assert_eq!(lacking(true, version_1, |_| true), [""; 0]);
        let found = lacking(false, "0::/user.slice\n", |program| program != "ip");
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(found[0].starts_with("root") && found[1].starts_with("cgroup v1") && found[2].contains("iproute2"));
    }
}
