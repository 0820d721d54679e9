//! The shared poll: one statement asks for all background tasks whether they have work, so that an idle service runs few.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::base::context::ServiceContext;
use crate::base::pending::Pending;
use crate::postgres::errors::is_outage;
use crate::postgres::sessions::Sessions;

/// The pause between polls, and so the longest wait of an event that nothing announces.
const EVERY: Duration = Duration::from_millis(400);

/// How long a result stays valid once the next poll has begun. That one may wait for a lock which concerns only one task.
const ANSWER_WITHIN: Duration = Duration::from_millis(200);

/// A service is quiet when it has written no event for this long.
const QUIET_AFTER: Duration = Duration::from_secs(8);

/// Polls until `soft` is cancelled.
pub(crate) async fn run(sessions: Sessions, context: Arc<ServiceContext>, soft: CancellationToken) {
    soft.run_until_cancelled(follow(&sessions, &context)).await;
}

async fn follow(sessions: &Sessions, context: &ServiceContext) {
    let mut last_change = None;
    loop {
        let mut polling = pin!(context.links.bound(poll(sessions, &mut last_change)));
        let polled = match timeout(ANSWER_WITHIN, &mut polling).await {
            Ok(polled) => polled,
            Err(_) => {
                context.latest_poll.set(None);
                polling.await
            }
        };
        if let Err(error) = &polled {
            tracing::debug!(%error, "the shared poll failed; each task polls for itself, and reports its own errors");
            if is_outage(error) {
                context.database_suspect.notify_one();
            }
        }
        context.latest_poll.set(polled.ok());
        sleep(EVERY).await;
    }
}

/// `last_change` is the outbox's latest sequence, with the time at which it was first seen.
async fn poll(sessions: &Sessions, last_change: &mut Option<(i64, Instant)>) -> sqlx::Result<Pending> {
    // The statement has no parameters, so it is planned only once.
    let select = sqlx::query!(
        r#"
        select now() as "now!",
               (select case when is_called then last_value else 0 end from mesh.outbox_seq_seq) as "outbox_sequence!",
               ((select due_at from mesh.scheduled order by due_at limit 1) <= now() + interval '1 second') is true
                   as "has_due_event!",
               exists (select from mesh.operation where state = 'running') as "has_operation!",
               exists (select from mesh.rebuild where state in ('resetting', 'feeding')) as "has_rebuild!",
               exists (select from mesh.reconcile_state where requested_at is not null) as "has_reconcile_request!",
               exists (select from mesh.dead_letter where reason in ('behind', 'retrying') and state = 'parked') as "has_retry!",
               exists (select from mesh.dead_letter where state in ('parked', 'dead'))
                   or exists (select from mesh.outbox_dead) as "has_failure!",
               coalesce(array_agg(name), '{}') as "crons!", coalesce(array_agg(next_at), '{}') as "next_runs!",
               array(select name from mesh.cron where undeclared_at is null) as "unmarked_crons!"
        from mesh.cron where next_at > now() + interval '1 second' and undeclared_at is null and deliveries is null
        "#
    );
    let row = sessions.run(async |db| select.fetch_one(db).await).await?;
    last_change.take_if(|(sequence, _)| *sequence != row.outbox_sequence);
    let (_, changed_at) = last_change.get_or_insert((row.outbox_sequence, Instant::now()));
    Ok(Pending {
        now: row.now,
        outbox_sequence: row.outbox_sequence,
        is_quiet: changed_at.elapsed() >= QUIET_AFTER,
        has_due_event: row.has_due_event,
        has_operation: row.has_operation,
        has_rebuild: row.has_rebuild,
        has_reconcile_request: row.has_reconcile_request,
        has_retry: row.has_retry,
        has_failure: row.has_failure,
        later_runs: row.crons.into_iter().zip(row.next_runs).collect(),
        unmarked_crons: row.unmarked_crons,
    })
}
