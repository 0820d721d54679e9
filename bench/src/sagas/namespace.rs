//! Runs programs in a network namespace with only a loopback interface.
//!
//! The orchestrators are third-party programs, and Restate checks the internet for a newer release, with no setting to stop it.
//! The mesh runs the same way, so that all systems have the same network.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use sagamesh_testkit::{ChildProcess, Program};

/// Loopback starts out down. `ip` is in a directory that many users do not have on their `PATH`.
const ENTER: &str = r#"PATH="$PATH:/usr/sbin:/sbin" ip link set lo up && exec "$@""#;
const REMEDY: &str = "cannot create a network namespace: the benchmark needs `unshare` (util-linux), `ip` (iproute2), \
                      and either root with CAP_SYS_ADMIN or unprivileged user namespaces";

/// The program, started in a new namespace. Further arguments go to it.
pub(super) fn isolated(name: &str, program: &Path) -> anyhow::Result<Program> {
    let is_root = std::fs::metadata("/proc/self").context("cannot read /proc/self")?.uid() == 0;
    // Not mapped to root, which PostgreSQL refuses to run as.
    let user: &[&str] = if is_root { &[] } else { &["--map-current-user", "--keep-caps"] };
    Ok(Program::new(name, "unshare").arg("--net").args(user).args(["sh", "-c", ENTER, "sh"]).arg(program))
}

/// Fails with a remedy if this machine does not allow network namespaces.
pub(super) async fn check() -> anyhow::Result<()> {
    let probe = ChildProcess::spawn(isolated("unshare", Path::new("true"))?).context(REMEDY)?;
    let status = probe.wait_exit(Duration::from_secs(30)).await?;
    ensure!(status.success(), "{REMEDY}\n{}", probe.log_tail(5));
    Ok(())
}

/// Fails unless this process is isolated, which leaves only the header line in its routing table.
pub(super) fn ensure_inside() -> anyhow::Result<()> {
    let routes = std::fs::read_to_string("/proc/net/route").context("cannot read /proc/net/route")?;
    ensure!(routes.lines().count() <= 1, "a trial runs only in the network namespace that `bench sagas` gives it");
    Ok(())
}
