//! Runs the parked deliveries of one key, one after the other.
//!
//! Where subscribers keep a key's order together, its deliveries alternate between their backlogs. The task then follows the key
//! into the other backlogs, because a poll for each delivery would be slow.

use std::time::Duration;

use sqlx::PgPool;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::claim::Letter;
use super::due::{self, First, QUEUE};
use super::queue;
use super::record::LoadedLetter;
use super::redrive::Redriver;
use crate::delivery::Attempts;
use crate::store::redrive::{End, LetterOutcome};

/// How long one key runs before it makes way for the others that are due.
const TURN: Duration = Duration::from_millis(500);

/// The deliveries that are loaded together.
const PAGE: i64 = 32;

/// A delivery that follows the one just settled.
struct Follower {
    first: First,
    /// It is due for an automatic retry, has not moved into or out of the queue, and no job is about to run it.
    is_free: bool,
    /// As its first attempt would find it.
    loaded: LoadedLetter,
}

impl Redriver {
    /// Runs a key's deliveries in order, until one has to wait or the key's turn is over. Returns whether any has moved.
    pub(super) async fn follow_key(&self, backlog: &str, first: First, stop: &CancellationToken) -> sqlx::Result<bool> {
        let key = first.key.clone();
        let ends_at = Instant::now() + TURN;
        let mut next = (first, None);
        let mut page = Vec::new().into_iter();
        let mut has_moved = false;
        loop {
            let (first, loaded) = next;
            let end = self.run_parked(&first, loaded).await?;
            if first.holds_key && due::release_queue(&self.pool, first.id, &key).await? {
                self.engine.wake_retries();
            }
            match end {
                End::Outcome(LetterOutcome::Redriven) => {}
                // Another task may be following the key, and have changed the deliveries that are loaded.
                End::Outcome(LetterOutcome::Settled) => page = Vec::new().into_iter(),
                // The delivery now waits for its next retry time.
                End::Outcome(LetterOutcome::Failed { .. }) => return Ok(true),
                End::Outcome(LetterOutcome::Postponed { delay, .. }) if !delay.is_zero() => return Ok(true),
                End::Outcome(_) if backlog == QUEUE => {
                    // A delivery that was postponed has left the queue already.
                    queue::leave(&self.pool, &first.subscriber, &key).await?;
                    page = Vec::new().into_iter();
                    self.engine.wake_retries();
                }
                // An earlier dead letter blocks it, it is running elsewhere, or a dependency is unavailable.
                End::Outcome(_) | End::Busy | End::Unended => {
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
            if backlog != QUEUE && backlog != follower.first.subscriber && self.calls_outside(&follower.first) {
                // Only the replica that has a backlog's lease makes its calls, so that none is made twice at a time.
                due::make_due(&self.pool, follower.first.id).await?;
                self.engine.wake_retries();
                return Ok(true);
            }
            next = (follower.first, Some(follower.loaded));
        }
    }

    pub(super) fn calls_outside(&self, delivery: &First) -> bool {
        self.engine.registry.named(&delivery.subscriber).is_some_and(|subscriber| subscriber.kind().calls_outside())
    }

    /// A follower's first attempt is not counted before it begins, like that of a delivery from the broker, which halves the
    /// commits. If it ends the process, it is the first of its key afterwards, and counted from then on.
    ///
    /// A call is always counted first. That step checks the order, and the claim would do so only after the call.
    async fn run_parked(&self, first: &First, loaded: Option<LoadedLetter>) -> sqlx::Result<End> {
        let delivery = &self.engine.delivery;
        let Some(subscriber) = self.engine.registry.named(&first.subscriber) else {
            return Ok(self.engine.no_subscriber(&first.subscriber).into());
        };
        match delivery.may_release(subscriber.name(), first.tenant).await {
            Ok(true) => {}
            Ok(false) => {
                return Ok(LetterOutcome::Waits("its subscriber is paused or at its rate limit".to_owned()).into());
            }
            Err(_) => return Ok(End::Busy),
        }
        let letter = Letter::alone(first.id);
        let is_plain =
            first.begun == 0 && !subscriber.kind().calls_outside() && delivery.context.history.held().keys.is_empty();
        if let Some(loaded) = loaded.filter(|_| is_plain) {
            return self.run_loaded(letter, &loaded).await;
        }
        let past = Attempts { begun: first.begun.unsigned_abs(), ended: first.ended.unsigned_abs() };
        let past = if self.local().unended.contains(&first.id) { past.before(past.begun) } else { past };
        let Some(_permit) = delivery.suspects.turn(past, subscriber.policy().attempts_max) else {
            return Ok(End::Busy);
        };
        let is_counted = self.local().unended.remove(&first.id);
        let ended = self.run_letter(letter, is_counted).await;
        // An outage uses up no attempt: the next execution is this one.
        let counts_on = match &ended {
            Ok(End::Outcome(_)) => false,
            Ok(End::Unended) => true,
            Ok(End::Busy) | Err(_) => is_counted,
        };
        if counts_on {
            self.local().unended.insert(first.id);
        }
        ended
    }
}

/// Loads the first deliveries of a key in a backlog, and in those that share its order.
async fn followers(pool: &PgPool, backlog: &str, key: &str) -> sqlx::Result<Vec<Follower>> {
    let rows = sqlx::query!(
        r#"
        select d.id as "id!", subscriber as "subscriber!", tenant, attempts as "attempts!", event_id as "event_id!",
               reason as "reason!", subject as "subject!", headers as "headers!", payload as "payload!",
               stream_sequence as "stream_sequence!", parked_at as "parked_at!", overtaken_by,
               coalesce((history -> -1 ->> 'attempt')::integer, 0) as "ended!", holds_key as "holds_key!",
               state = 'parked' and reason in ('behind', 'retrying') and is_queued = ($1 = '')
               and coalesce(retry_at <= now(), true)
               and not exists (select from mesh.operation_item i join mesh.operation o on o.operation_id = i.operation_id
                               where i.member = d.id and i.outcome is null and o.state = 'running' and o.action = 'redrive')
               as "is_free!"
        from ((select * from mesh.dead_letter where $1 = '' and partition_key = $2 and is_queued and state = 'parked'
               order by stream_sequence, id limit $3)
              union all
              (select l.*
               from (select $1 as name
                     union
                     select other.name from mesh.subscriber own, mesh.subscriber other
                     where own.name = $1 and own.keeps_key_order and other.keeps_key_order
                       and not exists (select from mesh.first_waiting(other.name, $2) where is_overtaken)) backlog
               cross join lateral (select * from mesh.dead_letter
                                   where subscriber = backlog.name and partition_key = $2 and state <> 'discarded'
                                   order by stream_sequence, id limit $3) l
               order by l.stream_sequence, l.id limit $3)) d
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
            holds_key: row.holds_key,
            is_overdue: false,
        },
        is_free: row.is_free,
        loaded: LoadedLetter {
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
            overtaken_by: row.overtaken_by,
        },
    });
    Ok(follower.collect())
}
