//! The task that publishes scheduled events. Every replica runs it; row locks divide the work.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use sqlx::PgPool;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::firing;
use crate::base::context::ServiceContext;
use crate::postgres::errors::{is_locked, is_outage};

const TASK: &str = "schedule";

/// The longest pause. Nothing announces a newly scheduled event, so this is how late one with a short delay can be.
const POLL: Duration = Duration::from_millis(400);

/// The shortest pause. It lets events that fall due close together share one commit.
const GATHER: Duration = Duration::from_millis(50);

/// The pause after a failure.
const AFTER_FAILURE: Duration = Duration::from_millis(500);

/// Publishes due events until `soft` is cancelled.
pub(crate) async fn run(pool: PgPool, context: Arc<ServiceContext>, soft: CancellationToken) {
    // The poll is cancellable, so that an unavailable database does not delay the shutdown.
    let poll = || async {
        context.history.complete().await;
        context.links.bound(firing::next_in(&pool)).await
    };
    while let Some(next) = soft.run_until_cancelled(poll()).await {
        let pause = match next {
            Ok(Some(seconds)) if seconds <= 0.0 => context.links.bound(round(&pool, &context, &soft)).await,
            Ok(seconds) => Ok(seconds.map_or(POLL, |seconds| Duration::from_secs_f64(seconds.min(POLL.as_secs_f64())))),
            Err(error) => Err(error),
        };
        let pause = match pause {
            // An outage has its own alert.
            Err(error) if is_outage(&error) => None,
            pause => context.background.record(TASK, pause),
        };
        let pause = pause.unwrap_or(AFTER_FAILURE);
        soft.run_until_cancelled(context.until_work(TASK, pause, |pending| pending.has_due_event)).await;
    }
}

/// Publishes until only locked or failing keys are due, and returns the pause before the next poll.
async fn round(pool: &PgPool, context: &ServiceContext, soft: &CancellationToken) -> sqlx::Result<Duration> {
    // Keys that are held after a database rollback wait for an operator.
    let held = || context.history.held().keys.iter().cloned().collect::<Vec<_>>();
    let mut skipped = held();
    let mut failure = None;
    let mut skipped_since = Instant::now();
    while !soft.is_cancelled() {
        let keys = firing::due_keys(pool, &skipped).await?;
        if keys.is_empty() {
            break;
        }
        let fired = fire(pool, context, &keys, &mut failure).await?;
        if !fired.is_empty() {
            context.wake.events_committed();
            // Under load a round never ends, so periodically retry the keys that were skipped while locked.
            if skipped_since.elapsed() > POLL {
                skipped = held();
                skipped_since = Instant::now();
            }
        }
        skipped.extend(keys.into_iter().filter(|key| !fired.contains(key)));
    }
    failure.map_or(Ok(GATHER), Err)
}

/// Fires all keys in one transaction. If that fails, fires each in its own, so that a failing key blocks no other.
async fn fire(
    pool: &PgPool,
    context: &ServiceContext,
    keys: &[String],
    failure: &mut Option<sqlx::Error>,
) -> sqlx::Result<HashSet<String>> {
    match firing::fire(pool, context, keys).await {
        // A lock on a whole table, as by a migration, would stop each key alone too.
        Err(error) if !is_outage(&error) && !is_locked(&error) => {}
        together => return together,
    }
    let mut fired = HashSet::new();
    for key in keys {
        match firing::fire(pool, context, std::slice::from_ref(key)).await {
            Ok(key) => fired.extend(key),
            Err(error) if is_outage(&error) => return Err(error),
            Err(error) => *failure = Some(error),
        }
    }
    Ok(fired)
}
