//! Runs the parked deliveries of one key, one after the other.

use std::time::Duration;

use sqlx::PgPool;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::claim::Letter;
use super::due::{self, First, QUEUE};
use super::queue;
use super::record::Kept;
use super::redrive::{End, Redriver};
use crate::delivery::Attempts;

/// How long one key runs before it makes way for the others that are due.
const TURN: Duration = Duration::from_millis(500);

/// The deliveries that are loaded together.
const PAGE: i64 = 32;

/// A delivery that follows the one just settled.
struct Follower {
    first: First,
    /// It is due for an automatic retry in this backlog, and no operation is about to run it.
    is_free: bool,
    /// As its first attempt would find it.
    kept: Kept,
}

impl Redriver {
    /// Runs a key's deliveries in order, until one has to wait or the key's turn is over. Returns whether any has moved.
    pub(super) async fn follow_key(&self, backlog: &str, first: First, stop: &CancellationToken) -> sqlx::Result<bool> {
        let (key, ends_at) = (first.key.clone(), Instant::now() + TURN);
        let (mut next, mut page, mut has_moved) = ((first, None), Vec::new().into_iter(), false);
        loop {
            let (first, kept) = next;
            match self.run_parked(&first, kept).await? {
                End::Settled => {}
                // The delivery now waits for its next retry time.
                End::Failed => return Ok(true),
                End::Stays if backlog == QUEUE => {
                    // A delivery that was postponed has left the queue already.
                    queue::leave(&self.pool, &first.subscriber, &key).await?;
                    page = Vec::new().into_iter();
                    self.released.notify_one();
                }
                // An earlier dead letter blocks it, it is running elsewhere, or a dependency is unavailable.
                End::Stays | End::Again { .. } => {
                    due::make_due(&self.pool, first.id).await?;
                    return Ok(has_moved);
                }
            }
            has_moved = true;
            if page.len() == 0 {
                page = followers(&self.pool, backlog, &key).await?.into_iter();
            }
            let Some(follower) = page.next().filter(|follower| follower.is_free) else { return Ok(true) };
            if stop.is_cancelled() || Instant::now() >= ends_at {
                due::make_due(&self.pool, follower.first.id).await?;
                return Ok(true);
            }
            next = (follower.first, Some(follower.kept));
        }
    }

    /// A follower's first attempt is not counted before it begins, like that of a delivery from the broker, which halves the
    /// commits. If it ends the process, it is the first of its key afterwards, and counted from then on.
    async fn run_parked(&self, first: &First, loaded: Option<Kept>) -> sqlx::Result<End> {
        let Some(subscriber) = self.registry.named(&first.subscriber) else { return Ok(End::Stays) };
        match self.delivery().may_release(subscriber.name(), first.tenant).await {
            Ok(true) => {}
            Ok(false) => return Ok(End::Stays),
            Err(_) => return Ok(End::Again { counted: false }),
        }
        let letter = Letter::alone(first.id);
        if let Some(kept) =
            loaded.filter(|_| first.begun == 0 && self.delivery().context.history.held().keys.is_empty())
        {
            return self.run_kept(letter, &kept).await;
        }
        let past = Attempts { begun: first.begun.unsigned_abs(), ended: first.ended.unsigned_abs() };
        let past = if self.unended().contains(&first.id) { past.before(past.begun) } else { past };
        let Some(_permit) = self.turn(&first.subscriber, past) else { return Ok(End::Again { counted: false }) };
        let is_counted = self.unended().remove(&first.id);
        let ended = self.run_letter(letter, is_counted).await;
        // An outage uses up no attempt: the next execution is this one.
        let counts_on = match &ended {
            Ok(End::Again { counted }) => *counted,
            Ok(_) => false,
            Err(_) => is_counted,
        };
        if counts_on {
            self.unended().insert(first.id);
        }
        ended
    }
}

/// Loads the first deliveries of a key in a backlog.
async fn followers(pool: &PgPool, backlog: &str, key: &str) -> sqlx::Result<Vec<Follower>> {
    let rows = sqlx::query!(
        r#"
        select d.id as "id!", subscriber as "subscriber!", tenant, attempts as "attempts!", event_id as "event_id!",
               reason as "reason!", subject as "subject!", headers as "headers!", payload as "payload!",
               stream_sequence as "stream_sequence!", parked_at as "parked_at!",
               coalesce((history -> -1 ->> 'attempt')::integer, 0) as "ended!",
               state = 'parked' and reason in ('behind', 'retrying') and is_queued = ($1 = '')
               and coalesce(retry_at <= now(), true)
               and not exists (select from mesh.operation_item i join mesh.operation o on o.operation_id = i.operation_id
                               where i.member = d.id and i.outcome is null and o.state = 'running' and o.action = 'redrive')
               as "is_free!"
        from ((select * from mesh.dead_letter where $1 = '' and partition_key = $2 and is_queued and state = 'parked'
               order by stream_sequence, id limit $3)
              union all
              (select * from mesh.dead_letter where subscriber = $1 and partition_key = $2 and state <> 'discarded'
               order by stream_sequence, id limit $3)) d
        order by stream_sequence, d.id
        "#,
        backlog,
        key,
        PAGE,
    );
    let follower = rows.fetch_all(pool).await?.into_iter().map(|row| Follower {
        first: First {
            id: row.id,
            subscriber: row.subscriber.clone(),
            key: key.to_owned(),
            tenant: row.tenant,
            begun: row.attempts,
            ended: row.ended,
        },
        is_free: row.is_free,
        kept: Kept {
            event_id: row.event_id,
            subscriber: row.subscriber,
            key: key.to_owned(),
            reason: row.reason,
            attempts: row.attempts + 1,
            subject: row.subject,
            headers: row.headers,
            payload: row.payload,
            stream_sequence: row.stream_sequence,
            kept_at: row.parked_at,
        },
    });
    Ok(follower.collect())
}
