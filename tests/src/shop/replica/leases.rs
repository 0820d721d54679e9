//! Expires the leases of a service whose only process has ended.

use sqlx::{Connection, PgConnection};

/// A service's role has the name of its database. The session of a dead process may still be running a renewal, so this waits
/// until each has ended.
const END_SESSIONS: &str =
    "select pg_terminate_backend(pid, 60000) from pg_stat_activity where usename = current_database()";

/// The owners stay, as they do when a lease runs out.
const EXPIRE: &str = "
    update mesh.outbox_relay set expires_at = now() where expires_at > now();
    update mesh.outbox_lease set expires_at = now() where expires_at > now();
    update mesh.task_lease set expires_at = now() where expires_at > now();
    update mesh.subscriber set expires_at = now() where expires_at > now();
    update mesh.operation set expires_at = now() where expires_at > now()";

pub(super) async fn expire(superuser_url: &str) -> sqlx::Result<()> {
    let mut database = PgConnection::connect(superuser_url).await?;
    sqlx::raw_sql(END_SESSIONS).execute(&mut database).await?;
    sqlx::raw_sql(EXPIRE).execute(&mut database).await?;
    database.close().await
}
