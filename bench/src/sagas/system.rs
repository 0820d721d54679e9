//! The interface between the load generator and each system, and the helpers that start one.

use std::path::Path;
use std::time::Duration;

use anyhow::{bail, ensure};
use sagamesh_testkit::{ChildProcess, Program, wait};

use super::cpu::Part;
use super::databases::Databases;

pub(super) const READY_WITHIN: Duration = Duration::from_secs(60);
/// Every Node.js process gets this flag, on both sides. A larger young generation saves V8 most of its collections.
pub(super) const NODE_FLAG: &str = "--max-semi-space-size=64";
const FINISHED_WITHIN: Duration = Duration::from_secs(180);

/// Where orders are posted.
#[derive(Clone)]
pub(super) struct Ingress {
    pub(super) url: String,
    /// Whether the response carries the order id. Otherwise the request sets it to its idempotency key.
    pub(super) assigns_ids: bool,
}

/// A running system with its accounts and stock in place.
pub(super) trait System {
    fn ingress(&self) -> Ingress;

    fn databases(&self) -> &Databases;

    /// Its processes besides PostgreSQL.
    fn parts(&self) -> Vec<Part>;

    /// Whether it still has work for these sagas, all of which are confirmed. That work counts against its throughput.
    async fn is_busy(&self, sagas: usize) -> anyhow::Result<bool>;
}

/// Waits until a request to the process succeeds, and shows the end of its log when none does.
pub(super) async fn ready(process: &ChildProcess, request: impl Fn() -> reqwest::RequestBuilder) -> anyhow::Result<()> {
    let answered = wait::until("a successful answer", READY_WITHIN, || async {
        match process.exit_status() {
            Some(status) => Ok(Some(status)),
            None => request().send().await.and_then(reqwest::Response::error_for_status).map(|_| None),
        }
    });
    let problem = match answered.await {
        Ok(None) => return Ok(()),
        Ok(Some(status)) => format!("it ended with {status}"),
        Err(late) => late.to_string(),
    };
    bail!("{} is not ready: {problem}\n{}", process.name(), process.log_tail(20))
}

/// Runs a program to its end, and shows the end of its log if it fails.
pub(super) async fn finish(program: Program) -> anyhow::Result<()> {
    let child = ChildProcess::spawn(program)?;
    let status = child.wait_exit(FINISHED_WITHIN).await?;
    ensure!(status.success(), "{} ended with {status}:\n{}", child.name(), child.log_tail(20));
    Ok(())
}

/// This program, which also serves as `meshctl`.
pub(super) fn meshctl(project: &Path) -> anyhow::Result<Program> {
    Ok(Program::new("meshctl", std::env::current_exe()?).arg("meshctl").clear_env().current_dir(project))
}
