//! Runs the commands of `docs/install.md` and `docs/install/` on a real Kubernetes cluster.
//!
//! This process prepares a release's files and two projects, then re-executes itself in new PID, mount and network namespaces. No
//! network interface leads out of the namespaces, and everything in them ends with the inner process.
//!
//! The cluster runs Kubernetes 1.34 under the `restricted` standard, on one node, to which the last stage adds three. Orders arrive
//! during the upgrade, the rollback and the replacement of a key and the certificates, and each must end once. The runbooks' `kubectl`
//! commands run too, except those for Prometheus and the observer. Not covered are the enforcement of network policies, operators,
//! Argo CD, a registry, arm64, the projects' Dockerfiles, and the official NATS chart and images. Nor are the commands that start from
//! a checkout or create databases. The project `travel` is installed in Python only; the Rust service `loyalty` takes the same command.

mod evidence;
mod failures;
mod given;
mod host;
mod images;
mod node;
mod nodes;
mod own_chart;
mod page;
mod parent;
mod production;
mod project;
mod release;
mod repositories;
mod runbooks;
mod shell;
mod stages;
mod travel;
mod worker;

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::ValueEnum;
use sagamesh_testkit::install::{self, HelmMajor, KubernetesPrograms};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::tree;
use host::{Cgroups, Settings};
use stages::Stage;

/// Arguments of `cargo xtask cluster`.
#[derive(Debug, clap::Args)]
pub(crate) struct Cluster {
    /// Take the programs from this folder instead of building them: meshctl and sidecar, and for the shop its four services, shop and loyalty
    ///
    /// A static program gets the image that a release has. Any other gets one with its libraries. No size is checked.
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// The stages to run [default: all]
    #[arg(value_enum, value_name = "STAGE")]
    stages: Vec<Stage>,
    /// Marks the inner process
    #[arg(long, hide = true)]
    inside: bool,
}

/// Third-party programs.
struct Tools {
    kubernetes: KubernetesPrograms,
    helm: PathBuf,
    kubectl: PathBuf,
    nats_server: PathBuf,
    node: PathBuf,
}

impl Cluster {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let state = tree::target().join("cluster/state");
        let logs = tree::target().join("cluster/logs");
        if self.inside {
            return runtime.block_on(self.run_inside(&state, &logs));
        }
        host::check()?;
        fs::create_dir_all(tree::target().join("cluster"))?;
        let lock = fs::File::create(state.with_file_name("lock"))?;
        lock.try_lock().context("another `cargo xtask cluster` runs in this checkout")?;
        for folder in [&state, &logs] {
            remove(folder)?;
            fs::create_dir_all(folder)?;
        }
        let ended = self.prepare(&runtime, &state).and_then(|tools| runtime.block_on(self.run_outside(&tools, &state)));
        let removed = remove(&state);
        ended.with_context(|| format!("the logs are in {}", logs.display())).and(removed)
    }

    /// In their own order, because the nodes that the last stage adds stay.
    fn stages(&self) -> Vec<Stage> {
        let is_chosen = |stage: &Stage| self.stages.is_empty() || self.stages.contains(stage);
        Stage::value_variants().iter().copied().filter(is_chosen).collect()
    }

    /// Installs and builds what the stages need, while the network can be reached.
    fn prepare(&self, runtime: &Runtime, state: &Path) -> anyhow::Result<Tools> {
        let tools = runtime.block_on(Tools::install())?;
        let with_shop = self.stages().iter().any(|stage| stage.has_shop());
        let meshctl = release::write(runtime, self.programs.as_deref(), state, with_shop)?;
        if self.stages().iter().any(|stage| !stage.has_shop()) {
            repositories::create(&meshctl, state)?;
        }
        images::of_servers(&tools, state)?;
        Ok(tools)
    }

    async fn run_outside(&self, tools: &Tools, state: &Path) -> anyhow::Result<()> {
        // The SMTP server installs its libraries on first start, and the namespaces have no network access.
        drop(sagamesh_testkit::Smtp::start().await?);
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let settings = Settings::read();
        let cgroups = Cgroups::create()?;
        let mut inside = host::isolated(&cgroups, &tools.kubernetes.debian, state);
        inside.arg(std::env::current_exe()?).args(["cluster", "--inside"]);
        inside.args(self.stages.iter().filter_map(Stage::to_possible_value).map(|stage| stage.get_name().to_owned()));
        let ended = async {
            let mut inside = inside.kill_on_drop(true).spawn().context("cannot enter new namespaces")?;
            tokio::select! {
                status = inside.wait() => ensure!(status?.success(), "the run has failed"),
                _ = interrupt.recv() => anyhow::bail!("interrupted"),
                _ = terminate.recv() => anyhow::bail!("terminated"),
            }
            Ok(())
        };
        let ended = ended.await;
        cgroups.remove().await?;
        settings.are_unchanged()?;
        println!("the host's kernel settings and network interfaces are unchanged");
        ended
    }

    async fn run_inside(&self, state: &Path, logs: &Path) -> anyhow::Result<()> {
        // Outside the namespaces, kubelet would reconfigure the host.
        ensure!(host::is_isolated(), "--inside is not for use by hand");
        let shell = shell::Shell::new(Tools::install().await?.path()?, state, logs)?;
        let _daemons = node::start(&shell, &install::kubernetes().await?.debian).await?;
        let mut failed = Vec::new();
        for stage in self.stages() {
            if let Err(error) = stage.run(&shell).await {
                println!("FAILED: {stage:?}: {error:#}");
                failed.push(stage);
            }
        }
        ensure!(failed.is_empty(), "failed: {failed:?}");
        Ok(())
    }
}

impl Tools {
    async fn install() -> anyhow::Result<Self> {
        Ok(Self {
            kubernetes: install::kubernetes().await?,
            helm: install::helm(HelmMajor::Four).await?,
            kubectl: install::kubectl().await?,
            nats_server: install::nats_server().await?.path,
            node: install::node().await?,
        })
    }

    /// The `PATH` inside the namespaces: the unpacked `meshctl`, the iptables wrappers, these tools, then the system's folders.
    fn path(&self) -> anyhow::Result<OsString> {
        let mut folders = vec![Path::new(shell::DESK).join(release::archive()).join("bin"), "/run/bin".into()];
        folders.extend(
            [&self.helm, &self.kubectl, &self.node].into_iter().filter_map(|program| Some(program.parent()?.into())),
        );
        folders.extend(self.kubernetes.directories.iter().cloned());
        folders.extend(["usr/bin", "usr/sbin"].map(|folder| self.kubernetes.debian.join(folder)));
        folders.extend(host::SYSTEM_PATH.map(PathBuf::from));
        Ok(std::env::join_paths(folders)?)
    }
}

/// Removes a folder without crossing into a mount, in case one has leaked from its namespace.
fn remove(folder: &Path) -> anyhow::Result<()> {
    tree::run(std::process::Command::new("rm").args(["--recursive", "--force", "--one-file-system"]).arg(folder))
}
