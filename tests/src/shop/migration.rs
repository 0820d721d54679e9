//! Runs a release's migrations before its processes start.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use sagamesh_testkit::{ChildProcess, Program};

/// How long migrations may take.
const LIMIT: Duration = Duration::from_secs(60);

/// Runs `migrate` after the arguments that select the service or its release, with only the database variables in its environment.
pub(super) async fn run(
    program: &Path,
    selection: &[&str],
    environment: &[(String, String)],
    log: &Path,
) -> Result<()> {
    let release = selection.join("-");
    let migrate = Program::new(format!("{release}-migrate"), program).args(selection).arg("migrate").clear_env();
    let database = environment.iter().filter(|(name, _)| name == "MESH_DATABASE_URL" || name.starts_with("PGSSL"));
    let migrate = database.fold(migrate, |migrate, (name, value)| migrate.env(name, value));
    let migration = ChildProcess::spawn(migrate.log_to(log))?;
    let status = migration.wait_exit(LIMIT).await?;
    ensure!(status.success(), "the migrations of {release} ended with {status}: {}", migration.log_tail(20));
    Ok(())
}
