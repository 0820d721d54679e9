//! Reads the state of deliveries. Lookups that arrive during a query share the next one.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use uuid::Uuid;

use crate::delivery::content::Content;
use crate::delivery::{Incoming, Outage};
use crate::store::postgres::SqlInbox;

/// The pause after a query that was shared. Under load, fewer and larger queries leave the CPU to the program.
const GATHER_FOR: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Open,
    Settled,
    /// Its claim was committed without any work, and no answer of success is on record.
    ClaimedAlone,
    /// Another event with the same id has the claim.
    Conflicting,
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
pub(crate) struct Lookups(Mutex<Option<Vec<Lookup>>>);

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
        let deliveries = Vec::from_iter(batch.iter().map(|lookup| (&*lookup.incoming, lookup.subscriber)));
        let answers = find_all(&inbox, &deliveries).await;
        let is_shared = batch.len() > 1;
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

/// Looks up the deliveries with one query, in their order.
pub(super) async fn find_all(inbox: &SqlInbox, deliveries: &[(&Incoming, &str)]) -> Result<Vec<Answer>, Outage> {
    let ids: Vec<Uuid> = deliveries.iter().map(|(incoming, _)| incoming.id()).collect();
    let subscribers: Vec<&str> = deliveries.iter().map(|(_, subscriber)| *subscriber).collect();
    let keys: Vec<&str> = deliveries.iter().map(|(incoming, _)| incoming.key()).collect();
    let select = sqlx::query!(
        r#"
        select is_settled, is_claimed_alone, content, has_dead_letter as "has_dead_letter!", is_rebuilding as "is_rebuilding!",
               server as "server!"
        from mesh.look_up_claims($1, $2, $3)
        "#,
        &ids,
        &subscribers as &[&str],
        &keys as &[&str],
    );
    let rows = inbox.database.sessions.run(async |db| select.fetch_all(db).await);
    let rows = inbox.ask(rows).await?;
    // Connecting reveals a rollback of the database, so this check follows the query.
    inbox.require_verified()?;
    let answers = rows.into_iter().zip(deliveries).map(|(row, (incoming, _))| {
        let is_of_other_event = row.content.is_some_and(|first| Content(first).contradicts(incoming.content()));
        let state = match (row.is_settled, row.has_dead_letter) {
            (Some(true), _) if is_of_other_event => State::Conflicting,
            (Some(true), _) if row.is_claimed_alone == Some(true) => State::ClaimedAlone,
            (Some(true), _) => State::Settled,
            _ if row.is_rebuilding => State::Rebuilding,
            (None, false) => State::Open,
            _ => State::Blocked,
        };
        Answer { state, server: row.server }
    });
    Ok(answers.collect())
}
