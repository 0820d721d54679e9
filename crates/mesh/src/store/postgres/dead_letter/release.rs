//! Retries parked deliveries when their predecessor is resolved or their back-off ends. The predecessor may have been redriven
//! or discarded, possibly just as they were parked behind it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use super::claim::Letter;
use super::redrive::{End, Redriver};
use crate::delivery::Attempts;
use crate::delivery::dead_letter::refusal::AUTO_RETRIED;
use crate::store::postgres::lease;

/// The maximum number of keys that one poll returns.
const KEYS_MAX: i64 = 100;

/// A subscriber's backlog may use one in this many of the pool's connections.
const POOL_SHARE: usize = 4;

/// The subscribers that have parked deliveries, and are neither paused nor being rebuilt.
const WITH_BACKLOG: &str = "
    select n.name from unnest($1::text[]) as n (name)
    cross join lateral (select from mesh.dead_letter
                        where subscriber = n.name and reason in ('behind', 'retrying') and state = 'parked'
                        order by coalesce(retry_at, '-infinity') limit 1) parked
    where not exists (select from mesh.subscriber s where s.name = n.name and paused_at is not null)
      and not exists (select from mesh.rebuild where subscriber = n.name and state in ('resetting', 'feeding'))";

/// The name of the task.
const TASK_NAME: &str = "releases";

/// The first dead letter of a key.
#[derive(Debug)]
struct First {
    id: i64,
    subscriber: String,
    key: String,
    /// It is due for an automatic retry, and no operation is about to run it.
    is_free: bool,
    /// As in [`Attempts`].
    begun: i32,
    ended: i32,
}

/// The keys of one subscriber that are being released, each in its own task.
#[derive(Default)]
struct InFlight {
    keys: HashSet<String>,
    tasks: JoinSet<(String, bool)>,
    /// Whether a dead letter was settled or failed since the last poll.
    has_moved: bool,
}

impl InFlight {
    /// Waits for one key. Returns false if there is none.
    async fn join_one(&mut self) -> bool {
        let Some(ended) = self.tasks.join_next().await else { return false };
        if let Ok((key, has_moved)) = ended {
            self.keys.remove(&key);
            self.has_moved |= has_moved;
        }
        true
    }
}

impl Redriver {
    /// Retries due deliveries until `soft` is cancelled. Each subscriber has its own task, so a slow or failing one delays no
    /// other.
    pub(crate) async fn follow_releases(self: Arc<Self>, soft: CancellationToken) {
        let mut at_work: HashMap<String, JoinHandle<()>> = HashMap::new();
        while !soft.is_cancelled() {
            at_work.retain(|_, task| !task.is_finished());
            let idle: Vec<String> = self.names().into_iter().filter(|name| !at_work.contains_key(name)).collect();
            let mut found: HashMap<String, Vec<First>> = HashMap::new();
            let looked = self.delivery().context.links.bound(self.all_free(&idle)).await;
            // A poll that finds dead letters is not a success yet: running them may fail each time.
            let is_work_left = looked.as_ref().is_ok_and(|free| !free.is_empty() || !at_work.is_empty());
            let free =
                if is_work_left { looked.ok() } else { self.delivery().context.background.record(TASK_NAME, looked) };
            for first in free.unwrap_or_default() {
                found.entry(first.subscriber.clone()).or_default().push(first);
            }
            for (subscriber, letters) in found {
                let release = Arc::clone(&self).release(subscriber.clone(), letters, soft.child_token());
                at_work.insert(subscriber, tokio::spawn(release));
            }
            self.rest(&self.released, &soft).await;
        }
        // Each task finishes its in-flight dead letter.
        join_all(at_work.into_values()).await;
    }

    async fn release(self: Arc<Self>, subscriber: String, letters: Vec<First>, stop: CancellationToken) {
        let work = self.release_all(&subscriber, letters, &stop);
        if let Err(error) = lease::hold_during(&self.delivery().inbox, &subscriber, &stop, work).await {
            self.delivery().context.background.failed(TASK_NAME, &error);
        }
    }

    /// Runs one subscriber's dead letters, and those that become due meanwhile, for as long as there is progress.
    async fn release_all(self: &Arc<Self>, name: &str, mut letters: Vec<First>, stop: &CancellationToken) {
        let Some(subscriber) = self.registry.named(name) else { return };
        let connections = self.pool.options().get_max_connections() as usize / POOL_SHARE;
        let mut concurrency = 1;
        let mut in_flight = InFlight::default();
        loop {
            for first in letters {
                // The most permits that were ever free show how many calls the subscriber allows.
                let free = subscriber.call_permits().map_or(connections, Semaphore::available_permits);
                concurrency = free.max(concurrency);
                // A delivery that has failed may hang again, so those take one connection at a time.
                while in_flight.tasks.len() >= if first.ended == 0 { concurrency } else { 1 } {
                    in_flight.join_one().await;
                }
                if stop.is_cancelled() || !self.delivery().may_release(subscriber.name()).await {
                    break;
                }
                let (redriver, key, stop) = (Arc::clone(self), first.key.clone(), stop.clone());
                in_flight.keys.insert(key.clone());
                in_flight
                    .tasks
                    .spawn(async move { (key, redriver.tried(TASK_NAME, redriver.release_key(first, &stop)).await) });
            }
            while !std::mem::take(&mut in_flight.has_moved) {
                if !in_flight.join_one().await {
                    return;
                }
            }
            letters = self.tried(TASK_NAME, self.free(name)).await;
            letters.retain(|first| !in_flight.keys.contains(&first.key));
        }
    }

    /// Runs a key's dead letters in order, until one has to wait. Returns whether any was settled or failed.
    async fn release_key(&self, first: First, soft: &CancellationToken) -> sqlx::Result<bool> {
        let mut has_moved = false;
        let mut next = Some(first);
        while let Some(first) = next.filter(|first| first.is_free && !soft.is_cancelled()) {
            let past = Attempts { begun: first.begun.unsigned_abs(), ended: first.ended.unsigned_abs() };
            let past = if self.unended().contains(&first.id) { past.before(past.begun) } else { past };
            let Some(_permit) = self.turn(&first.subscriber, past) else { return Ok(has_moved) };
            let is_counted = self.unended().remove(&first.id);
            let ended = self.run_letter(Letter { id: first.id, item: None }, is_counted).await;
            // An outage uses up no attempt: the next execution is this one.
            let counts_on = match &ended {
                Ok(End::Again { counted }) => *counted,
                Ok(_) => false,
                Err(_) => is_counted,
            };
            if counts_on {
                self.unended().insert(first.id);
            }
            next = match ended? {
                End::Settled => self.first_of(&first.subscriber, &first.key).await?,
                // The dead letter now waits for its next retry time.
                End::Failed => return Ok(true),
                // An earlier dead letter blocks it, it is running elsewhere, or a dependency is unavailable.
                End::Stays | End::Again { .. } => return Ok(has_moved),
            };
            has_moved = true;
        }
        Ok(has_moved)
    }

    async fn all_free(&self, subscribers: &[String]) -> sqlx::Result<Vec<First>> {
        let mut free = Vec::new();
        for name in sqlx::query_scalar::<_, String>(WITH_BACKLOG).bind(subscribers).fetch_all(&self.pool).await? {
            free.extend(self.free(&name).await?);
        }
        Ok(free)
    }

    /// Returns the subscriber's due dead letters that have no predecessor, the longest overdue first. One that fails thus
    /// moves behind the others; in stream order it would keep them waiting until its retries are exhausted.
    ///
    /// A retry time beyond the longest possible delay was written before the database's clock was set back, and counts as due.
    async fn free(&self, subscriber: &str) -> sqlx::Result<Vec<First>> {
        sqlx::query_as!(
            First,
            r#"
            select d.id, d.subscriber, d.partition_key as key, d.attempts as begun,
                   coalesce((d.history -> -1 ->> 'attempt')::integer, 0) as "ended!", true as "is_free!"
            from mesh.dead_letter d
            where d.reason in ('behind', 'retrying') and d.state = 'parked' and d.subscriber = $1
              and not coalesce(d.retry_at, '-infinity') between clock_timestamp()
                      and clock_timestamp() + make_interval(secs => greatest($3, 2 * d.retry_delay))
              and not exists (select from mesh.dead_letter e
                              where e.subscriber = d.subscriber and e.partition_key = d.partition_key
                                and e.state <> 'discarded' and (e.stream_sequence, e.id) < (d.stream_sequence, d.id))
              and not exists (select from mesh.operation_item i join mesh.operation o on o.operation_id = i.operation_id
                              where i.member = d.id and i.outcome is null and o.state = 'running' and o.action = 'redrive')
            order by coalesce(d.retry_at, '-infinity'), d.stream_sequence, d.id
            limit $2
            "#,
            subscriber,
            KEYS_MAX,
            self.longest_wait(),
        )
        .fetch_all(&self.pool)
        .await
    }

    /// Returns the current first dead letter of a key.
    async fn first_of(&self, subscriber: &str, key: &str) -> sqlx::Result<Option<First>> {
        sqlx::query_as!(
            First,
            r#"
            select d.id, d.subscriber, d.partition_key as key, d.attempts as begun,
                   coalesce((d.history -> -1 ->> 'attempt')::integer, 0) as "ended!",
                   d.reason = any ($3)
                   and not coalesce(d.retry_at, '-infinity') between clock_timestamp()
                           and clock_timestamp() + make_interval(secs => greatest($4, 2 * d.retry_delay))
                   and not exists (select from mesh.operation_item i join mesh.operation o on o.operation_id = i.operation_id
                                   where i.member = d.id and i.outcome is null and o.state = 'running'
                                     and o.action = 'redrive') as "is_free!"
            from mesh.dead_letter d
            where d.subscriber = $1 and d.partition_key = $2 and d.state <> 'discarded'
            order by d.stream_sequence, d.id
            limit 1
            "#,
            subscriber,
            key,
            &AUTO_RETRIED.map(str::to_owned),
            self.longest_wait(),
        )
        .fetch_optional(&self.pool)
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::base::context::ServiceContext;
    use crate::delivery::{Delivery, Registry};
    use crate::postgres::schema;
    use crate::store::postgres::SqlInbox;

    #[tokio::test]
    async fn the_longest_overdue_comes_first_and_key_order_holds() {
        let database = schema::migrated().await;
        // A hundred that have just failed once more are earlier in the stream than one that has waited for an hour.
        sqlx::raw_sql(
            "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts,
                                           subject, headers, payload, stream_sequence, build, retry_at)
             select 'slow', gen_random_uuid(), 't', 'key ' || least(n, 101), 'parked',
                    case when n > 101 then 'behind' else 'retrying' end, '', 1, 's', '[]', '', n, 'b',
                    case when n < 101 then now() - interval '1 second' when n = 101 then now() - interval '1 hour' end
             from generate_series(1, 102) n",
        )
        .execute(database.pool())
        .await
        .unwrap();
        let context = ServiceContext::new("orders", "test", Arc::new(crate::base::clock::System));
        let inbox = SqlInbox::new(database.pool().clone(), Arc::clone(&context));
        let delivery = Delivery::new(inbox, context, Duration::ZERO);
        let redriver = Redriver::over(database.pool().clone(), Registry::default(), delivery);
        let free = redriver.free("slow").await.unwrap();
        let keys: Vec<&str> = free.iter().map(|first| first.key.as_str()).collect();
        assert_eq!((keys.len(), &keys[..3]), (100, &["key 101", "key 1", "key 2"][..]));
    }
}
