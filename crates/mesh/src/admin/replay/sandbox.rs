//! Sandbox mode for `meshctl replay`: the process consumes nothing, runs no timers and only executes replay steps.

use std::time::Duration;

use capture::protocol::SANDBOX_VARIABLE;
use sqlx::PgPool;
use tokio::time::Instant;

use crate::base::config::ProcessConfig;
use crate::base::errors::Refused;
use crate::base::patience;

/// How long the relay may take to publish the events of one step.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(2);
/// The relay usually needs less time than the shortest sleep takes, so for this long each poll follows the last at once.
const EAGER_FOR: Duration = Duration::from_millis(5);

/// Whether this process is in a sandbox.
///
/// # Errors
/// When the variable is set for a process that others can reach: in a deployment it would stop the consumer.
pub(crate) fn is_asked_for(config: &ProcessConfig) -> Result<bool, Refused> {
    match std::env::var_os(SANDBOX_VARIABLE) {
        None => Ok(false),
        Some(value) if value == "replay" && config.listen.ip().is_loopback() => Ok(true),
        Some(_) => Err(Refused(format!("{SANDBOX_VARIABLE} is for `meshctl replay` to set: remove it"))),
    }
}

/// Frees the leases of a killed sandbox process. It had no replicas, so there is no need to wait for them to expire.
pub(crate) async fn free_leases(pool: &PgPool) -> sqlx::Result<()> {
    let free = "delete from mesh.outbox_relay; update mesh.outbox_lease set owner = null, expires_at = '-infinity'";
    sqlx::raw_sql(free).execute(pool).await.map(drop)
}

/// Waits until the outbox is empty.
pub(super) async fn published(pool: &PgPool) -> anyhow::Result<()> {
    let since = Instant::now();
    loop {
        let waiting = sqlx::query!(
            r#"
            select event_type as "event_type!", last_error from mesh.outbox
            union all
            select event_type, error from mesh.outbox_dead
            limit 1
            "#
        );
        let Some(row) = waiting.fetch_optional(pool).await? else { return Ok(()) };
        let why = row.last_error.unwrap_or_else(|| "its log says why".to_owned());
        anyhow::ensure!(
            since.elapsed() < patience::limit(PUBLISHED_WITHIN),
            "the relay cannot publish {}: {why}",
            row.event_type
        );
        if since.elapsed() >= EAGER_FOR {
            tokio::time::sleep(POLL).await;
        }
    }
}
