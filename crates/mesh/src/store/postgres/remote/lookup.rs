//! Reads the state of deliveries. Lookups that arrive during a query share the next one.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sqlx::PgPool;
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::delivery::{Incoming, Outage};
use crate::store::postgres::SqlInbox;

/// The pause after a query that was shared. Under load, fewer and larger queries leave the CPU to the program.
const GATHER_FOR: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Open,
    Settled,
    /// It is a dead letter, or its key has one.
    Blocked,
    /// Its subscriber is being rebuilt.
    Rebuilding,
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) state: State,
    /// The start time of the server that answered.
    pub(super) server: String,
}

#[derive(Debug)]
struct Lookup {
    incoming: Arc<Incoming>,
    subscriber: &'static str,
    reply: oneshot::Sender<Result<Answer, Outage>>,
}

/// The lookups that wait for the next query; `None` while no task runs queries.
#[derive(Debug, Default)]
pub(in crate::store::postgres) struct Lookups(Mutex<Option<Vec<Lookup>>>);

impl Lookups {
    fn lock(&self) -> MutexGuard<'_, Option<Vec<Lookup>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the caller has to start the task.
    fn push(&self, lookup: Lookup) -> bool {
        let mut waiting = self.lock();
        let is_idle = waiting.is_none();
        waiting.get_or_insert_default().push(lookup);
        is_idle
    }

    /// Takes all that wait. After `None` the task has to end.
    fn take(&self) -> Option<Vec<Lookup>> {
        let mut waiting = self.lock();
        let batch = waiting.take().filter(|batch| !batch.is_empty())?;
        *waiting = Some(Vec::new());
        Some(batch)
    }
}

/// Answers from a query that begins after this call, and so sees every commit before it.
pub(super) async fn find(
    inbox: &SqlInbox,
    incoming: Arc<Incoming>,
    subscriber: &'static str,
) -> Result<Answer, Outage> {
    let (reply, found) = oneshot::channel();
    if inbox.lookups.push(Lookup { incoming, subscriber, reply }) {
        tokio::spawn(answer_all(inbox.clone()));
    }
    found.await.map_err(|closed| Outage(closed.to_string()))?
}

async fn answer_all(inbox: SqlInbox) {
    while let Some(batch) = inbox.lookups.take() {
        let (answers, is_shared) = (inbox.ask(query(&inbox.pool, &batch)).await, batch.len() > 1);
        // A delivery that was aborted no longer listens.
        match answers {
            Ok(found) => batch.into_iter().zip(found).for_each(|(lookup, found)| drop(lookup.reply.send(Ok(found)))),
            Err(Outage(why)) => batch.into_iter().for_each(|lookup| drop(lookup.reply.send(Err(Outage(why.clone()))))),
        }
        if is_shared {
            tokio::time::sleep(GATHER_FOR).await;
        }
    }
}

async fn query(pool: &PgPool, batch: &[Lookup]) -> sqlx::Result<Vec<Answer>> {
    let ids: Vec<Uuid> = batch.iter().map(|lookup| lookup.incoming.id()).collect();
    let subscribers: Vec<&str> = batch.iter().map(|lookup| lookup.subscriber).collect();
    let keys: Vec<&str> = batch.iter().map(|lookup| lookup.incoming.key()).collect();
    // The range of ids lets the planner skip the partitions of other days.
    let select = sqlx::query!(
        r#"
        select (select i.no_effect is distinct from 'dead_letter' from mesh.inbox i
                where i.event_id = d.event_id and i.subscriber = d.subscriber and i.event_id between $4 and $5) as is_settled,
               exists (select from mesh.blocked(d.subscriber, d.key, d.event_id)) as "has_dead_letter!",
               d.subscriber in (select subscriber from mesh.rebuild where state in ('resetting', 'feeding')) as "is_rebuilding!",
               extract(epoch from pg_postmaster_start_time())::text as "server!"
        from unnest($1::uuid[], $2::text[], $3::text[]) with ordinality as d (event_id, subscriber, key, position)
        order by d.position
        "#,
        &ids,
        &subscribers as &[&str],
        &keys as &[&str],
        ids.iter().min().copied(),
        ids.iter().max().copied(),
    );
    let answers = select.fetch_all(pool).await?.into_iter().map(|row| {
        let state = match (row.is_settled, row.has_dead_letter) {
            (Some(true), _) => State::Settled,
            _ if row.is_rebuilding => State::Rebuilding,
            (None, false) => State::Open,
            _ => State::Blocked,
        };
        Answer { state, server: row.server }
    });
    Ok(answers.collect())
}
