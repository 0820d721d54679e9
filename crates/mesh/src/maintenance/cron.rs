//! Marks the cron schedules that this build lacks. A replica that has such a schedule removes the mark, so a mark that lasts
//! tells a schedule that was switched off from one whose service was down.
//!
//! It is compiled without the `cron` feature too, which a service may drop together with its last schedule.

use std::sync::Arc;
use std::time::Duration;

use sqlx::PgPool;

use crate::base::context::ServiceContext;

const EVERY: Duration = Duration::from_secs(1);

/// Runs until it is cancelled. `declared` has the names of this build's schedules.
pub(crate) async fn mark_undeclared(pool: PgPool, context: Arc<ServiceContext>, declared: Vec<&'static str>) {
    loop {
        tokio::time::sleep(EVERY).await;
        if context
            .latest_poll
            .shows(|pending| pending.unmarked_crons.iter().any(|name| !declared.contains(&name.as_str())))
        {
            let update = sqlx::query!(
                r#"update mesh.cron set undeclared_at = now() where undeclared_at is null and name <> all ($1)"#,
                &declared as &[&str],
            );
            if let Err(error) = context.links.bound(update.execute(&pool)).await {
                tracing::debug!(%error, "the cron schedules that this build lacks could not be marked yet");
            }
        }
    }
}
