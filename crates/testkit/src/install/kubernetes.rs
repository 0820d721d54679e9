//! The programs of a Kubernetes node, from conda-forge and Debian.

use std::path::PathBuf;

use super::conda::Forge;
use super::debian::Apt;
use super::origin::{self, Origin};
use super::{POSTGRES_FORGE, blocking, cache, path_search};
use crate::error::{Error, Result};

const SERVER: Forge<'_> =
    Forge { product: "Kubernetes", package: "kubernetes-server", version: "1.34.3", program: "kube-apiserver" };
const FORGE: [Forge<'_>; 4] = [
    SERVER,
    Forge { product: "kubelet", package: "kubernetes-node", program: "kubelet", ..SERVER },
    Forge { product: "etcd", package: "etcd", version: "3", program: "etcd" },
    Forge { product: "CoreDNS", package: "coredns", version: "1", program: "coredns" },
];
const DEBIAN: [&str; 6] =
    ["containerd", "runc", "containernetworking-plugins", "iptables", "catatonit", "busybox-static"];

/// Where the programs of a node are.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KubernetesPrograms {
    /// The directories with the control plane, kubelet, kube-proxy, etcd and CoreDNS.
    pub directories: Vec<PathBuf>,
    /// The unpacked packages of containerd, runc, the CNI plugins, iptables, catatonit and BusyBox.
    pub debian: PathBuf,
    /// The `bin` of a PostgreSQL that has its libraries beside it, so that it can go into an image.
    pub postgres: PathBuf,
}

/// Installs the programs of a Kubernetes node into the cache, once.
///
/// # Errors
/// [`Error::Unavailable`] when micromamba or apt-get is missing, or a package cannot be installed.
pub async fn kubernetes() -> Result<KubernetesPrograms> {
    blocking(|| {
        let directory = |forge: &Forge<'_>| -> Result<PathBuf> {
            let mut program = forge.cached().map_or_else(|| forge.install(None), Ok)?;
            program.pop();
            Ok(program)
        };
        let directories = FORGE.iter().map(directory).collect::<Result<_>>()?;
        let debian = cache::once("debian-container-runtime", |partial| {
            origin::announce("the container runtime", "the distribution's packages", None);
            let unpacked = packages().and_then(|packages| Apt::machine().unpack(&packages, partial));
            unpacked.map_err(|why| Error::Unavailable(format!("{} could not be unpacked ({why})", DEBIAN.join(", "))))
        })?;
        Ok(KubernetesPrograms { directories, debian, postgres: directory(&POSTGRES_FORGE)? })
    })
    .await
}

/// The packages, and the libraries of iptables that the machine lacks.
fn packages() -> Result<Vec<String>, String> {
    if path_search::links_on_path("apt-get").is_empty() {
        return Err("there is no apt-get".to_owned());
    }
    let mut packages = Apt::machine().missing("iptables")?;
    packages.retain(|name| name.starts_with("lib"));
    packages.extend(DEBIAN.map(str::to_owned));
    Ok(packages)
}
