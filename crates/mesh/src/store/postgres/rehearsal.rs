//! Rehearses a redrive: runs its dead letters through their real claims and handlers, in one transaction that is rolled back.
//!
//! No transaction spans a request, so for a program on a library each dead letter has its own.

use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use envelope::{Metadata, Timestamp};
use futures_util::FutureExt;
use protocol::dead::Filter;
use protocol::operation::Action;
use protocol::rehearsal::{Event, Rehearsal, Rehearsed};
use serde::Deserialize;
use time::OffsetDateTime;
use tokio::time::Instant;
use uuid::Uuid;

use super::SqlInbox;
use super::dead_letter::record::LoadedLetter;
use super::dead_letter::{Letter, held_order, preview};
use super::inbox::TransactionEnd;
use crate::base::panics;
use crate::base::patience;
use crate::delivery::dead_letter::plan::Plan;
use crate::delivery::registry::RemoteClaim;
use crate::delivery::{ErasedSubscriber, Execution, ExecutionEnd, Prepared, Registry, Runs};
use crate::handler::failure::Failure;
use crate::handler::kind::HandlerKind;
use crate::handler::tx::limits::SHARED_MAX;
use crate::handler::tx::{Origin, Tx};
use crate::sidecar::handler::library::EVENT;
use crate::sidecar::store::ticket::{self, Purpose};

/// The most dead letters in one rehearsal. It holds their locks on live rows until it ends.
const LETTERS_MAX: usize = 50;

/// A handler's time, which has to fit into that of a control request.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(4);

/// Only the server can end the statement of a handler that has timed out.
const LIMIT_STATEMENTS: &str = "set local statement_timeout = '3s'";

/// A rehearsal holds locks on live rows, so it must not wait long for others.
const BEGIN_LETTERS: &str = "set local lock_timeout = '100ms'; savepoint letter";

/// Stands in for the commit of one dead letter, whose rows the next one of its key has to find. Deferred constraints and triggers run,
/// and the handler's role and settings end.
const KEEP_LETTER: &str = "set constraints all immediate; set constraints all deferred; close all; discard temp; reset role; \
                           reset all; release savepoint letter; set local lock_timeout = '100ms'; savepoint letter";

/// The result of running one dead letter.
struct Ran {
    outcome: &'static str,
    detail: String,
    events: Vec<Event>,
}

/// The `answer` of `mesh.apply`.
#[derive(Deserialize)]
struct Answer {
    events: Vec<Event>,
}

impl SqlInbox {
    pub(crate) async fn rehearse(&self, registry: &Registry, filter: &Filter) -> sqlx::Result<Rehearsal> {
        let subscribers = registry.iter().map(|subscriber| subscriber.name()).collect();
        let plan = Plan::of(Action::Redrive, &preview::known(&self.pool, filter).await?, &subscribers);
        let letters = if registry
            .iter()
            .any(|it| matches!(it.kind(), HandlerKind::LibraryClaim | HandlerKind::LibraryStep { .. }))
        {
            self.rehearse_each(registry, &plan.members).await
        } else {
            let mut tx = self.begin_rehearsal().await?;
            let letters = self.rehearse_all(&mut tx, registry, &plan.members).await;
            tx.rollback().await?;
            letters
        };
        let left_out = plan.blocked + plan.unknown_subscribers.values().sum::<usize>();
        letters.map(|letters| Rehearsal { not_run: plan.members.len() - letters.len(), letters, left_out })
    }

    async fn begin_rehearsal(&self) -> sqlx::Result<Tx> {
        let mut tx = Tx::begin_root(&self.database, &self.context, "", Uuid::nil()).await?;
        sqlx::raw_sql(BEGIN_LETTERS).execute(&mut tx).await?;
        Ok(tx)
    }

    async fn rehearse_all(&self, tx: &mut Tx, registry: &Registry, ids: &[i64]) -> sqlx::Result<Vec<Rehearsed>> {
        let begun = Instant::now();
        let mut letters = Vec::new();
        for &id in ids.iter().take(LETTERS_MAX) {
            let Some(loaded) = LoadedLetter::peek(tx, id).await? else { continue };
            let Some(subscriber) = registry.named(&loaded.subscriber) else { continue };
            let ran = panics::reported(self.rehearse_one(tx, id, &loaded, subscriber, None));
            let ran = AssertUnwindSafe(ran).catch_unwind();
            let ran = match tokio::time::timeout(patience::limit(HANDLER_TIMEOUT), ran).await {
                Ok(Ok(ran)) => ran,
                Ok(Err(_)) => Err(anyhow!("the handler panicked").into()),
                Err(_) => Err(too_slow()),
            };
            letters.push(rehearsed(id, loaded, ran));
            if begun.elapsed() > patience::limit(2 * SHARED_MAX) {
                break;
            }
            // After a dead letter that has succeeded, this undoes nothing.
            tx.take_staged();
            sqlx::raw_sql("rollback to savepoint letter").execute(&mut *tx).await?;
        }
        Ok(letters)
    }

    async fn rehearse_each(&self, registry: &Registry, ids: &[i64]) -> sqlx::Result<Vec<Rehearsed>> {
        let begun = Instant::now();
        let mut letters = Vec::new();
        for &id in ids.iter().take(LETTERS_MAX) {
            let Some(loaded) = LoadedLetter::peek(&mut *self.pool.acquire().await?, id).await? else { continue };
            let Some(subscriber) = registry.named(&loaded.subscriber) else { continue };
            let ran = self.rehearse_in_library(id, &loaded, subscriber).await;
            letters.push(rehearsed(id, loaded, ran));
            if begun.elapsed() > patience::limit(2 * SHARED_MAX) {
                break;
            }
        }
        Ok(letters)
    }

    /// A step is asked before the runtime's transaction.
    async fn rehearse_in_library(
        &self,
        id: i64,
        loaded: &LoadedLetter,
        subscriber: &Arc<dyn ErasedSubscriber>,
    ) -> Result<Ran, Failure> {
        let mut prepared = Arc::clone(subscriber).prepare(&*loaded.incoming()?, loaded.attempts.unsigned_abs())?;
        let _turn = match prepared.runs() {
            Runs::InProgram(remote) => return self.rehearse_claim(id, loaded, subscriber, &*remote).await,
            Runs::AfterStep(step) => within_limit(step.ask(&self.pool, self.context.name)).await?,
            Runs::InTransaction | Runs::AfterCall(_) => None,
        };
        let mut tx = self.begin_rehearsal().await?;
        let ran = self.rehearse_one(&mut tx, id, loaded, subscriber, Some(prepared)).await;
        tx.rollback().await?;
        ran
    }

    /// Posts a claim after the runtime's own has shown that nothing is in the way, and has been rolled back.
    async fn rehearse_claim(
        &self,
        id: i64,
        loaded: &LoadedLetter,
        subscriber: &Arc<dyn ErasedSubscriber>,
        remote: &dyn RemoteClaim,
    ) -> Result<Ran, Failure> {
        let mut tx = self.begin_rehearsal().await?;
        let claimed = self.claim_letter(&mut tx, id, loaded, subscriber).await;
        tx.rollback().await?;
        let execution = match claimed? {
            ControlFlow::Continue(execution) => execution,
            ControlFlow::Break(ran) => return Ok(ran),
        };
        let endpoint = subscriber.library_claims().ok_or_else(|| anyhow!("the subscriber has no library"))?;
        let server = ticket::server(self).await?;
        let ticket = ticket::encode(self, &execution, remote, &server, Some(&Purpose::Rehearsal(())))?;
        let posting = endpoint.post(EVENT, self.context.clock.draw_id(), remote.cloud_event(&ticket)?, None);
        let Answer { events } = within_limit(posting).await??.json()?;
        Ok(Ran { outcome: "handled", detail: String::new(), events })
    }

    async fn rehearse_one(
        &self,
        tx: &mut Tx,
        id: i64,
        loaded: &LoadedLetter,
        subscriber: &Arc<dyn ErasedSubscriber>,
        prepared: Option<Box<dyn Prepared>>,
    ) -> Result<Ran, Failure> {
        let execution = match self.claim_letter(tx, id, loaded, subscriber).await? {
            ControlFlow::Continue(execution) => execution,
            ControlFlow::Break(ran) => return Ok(ran),
        };
        let Execution { name, ref incoming, attempt, .. } = execution;
        let prepared = prepared.map_or_else(|| Arc::clone(subscriber).prepare(incoming, attempt), Ok)?;
        let verdict = execution.handle(self, tx, prepared).await?;
        sqlx::raw_sql(KEEP_LETTER).execute(&mut *tx).await?;
        let cause = incoming.metadata().map_err(|error| anyhow!(error.clone()))?;
        let scheduled = scheduled(tx, cause, &format!("{}/{name}@", self.context.name)).await?;
        let staged =
            tx.take_staged().into_iter().map(|it| event(it.event_id, it.event_type, it.key, &it.payload, None));
        Ok(Ran {
            outcome: verdict.label(),
            detail: verdict.detail().to_owned(),
            events: staged.chain(scheduled).collect(),
        })
    }

    /// Claims a dead letter as a redrive would. Breaks with the outcome if its handler would not run.
    async fn claim_letter(
        &self,
        tx: &mut Tx,
        id: i64,
        loaded: &LoadedLetter,
        subscriber: &Arc<dyn ErasedSubscriber>,
    ) -> Result<ControlFlow<Ran, Execution<Letter>>, Failure> {
        let ends = |outcome: &'static str, detail: &str| {
            Ok(ControlFlow::Break(Ran { outcome, detail: detail.to_owned(), events: Vec::new() }))
        };
        let waits = |event: Uuid| ends("waits", &format!("{event} of the same key is still dead-lettered"));
        if subscriber.kind().calls_outside() {
            return ends("refused", "it calls another system, which cannot be rolled back");
        }
        if let Some(event) = held_order::waits_for(&mut **tx, id).await? {
            return waits(event);
        }
        let name = subscriber.name();
        let incoming = loaded.incoming()?;
        let attempt = loaded.attempts.unsigned_abs();
        let cause = incoming.metadata().map_err(|error| anyhow!(error.clone()))?;
        tx.begin_handler(name, Origin::from(cause));
        tx.repeat.is_compared = false;
        tx.repeat.original_time = None;
        sqlx::raw_sql(LIMIT_STATEMENTS).execute(&mut **tx).await?;
        // Outside an operation, a discarded dead letter cannot be claimed.
        let undiscard = sqlx::query!("update mesh.dead_letter set state = 'dead', discarded_at = null, discarded_by = null, discard_reason = null
             where id = $1 and state = 'discarded'", id,);
        undiscard.execute(&mut **tx).await?;
        let execution = Execution { name, incoming: Arc::clone(&incoming), attempt, letter: Some(Letter::alone(id)) };
        match execution.claim(self, tx).await? {
            None => Ok(ControlFlow::Continue(execution)),
            Some(TransactionEnd::Commit(verdict) | TransactionEnd::Stop(ExecutionEnd::Settled(verdict))) => {
                sqlx::raw_sql(KEEP_LETTER).execute(&mut *tx).await?;
                ends(verdict.label(), verdict.detail())
            }
            Some(TransactionEnd::Stop(ExecutionEnd::Behind(event))) => waits(event),
            Some(TransactionEnd::Stop(_)) => ends("waits", "a redrive or a rebuild is running"),
        }
    }
}

fn rehearsed(id: i64, loaded: LoadedLetter, ran: Result<Ran, Failure>) -> Rehearsed {
    let failed = |failure: Failure| {
        let outcome = if failure.postponed().is_some() { "waits" } else { "failed" };
        Ran { outcome, detail: failure.to_string(), events: Vec::new() }
    };
    let Ran { outcome, detail, events } = ran.unwrap_or_else(failed);
    Rehearsed { id, subscriber: loaded.subscriber, outcome: outcome.to_owned(), detail, events }
}

async fn within_limit<T>(request: impl Future<Output = T>) -> Result<T, Failure> {
    tokio::time::timeout(patience::limit(HANDLER_TIMEOUT), request).await.map_err(|_| too_slow())
}

fn too_slow() -> Failure {
    Failure::Retry(anyhow!("the handler took longer than a rehearsal's {HANDLER_TIMEOUT:?}"))
}

/// The events that one handler scheduled because of one event. Each arm of the `or` has its index.
async fn scheduled(tx: &mut Tx, cause: &Metadata, emitter: &str) -> sqlx::Result<Vec<Event>> {
    let select = sqlx::query!(
        r#"
        select v.id as "id!", v.event_type as "event_type!", s.partition_key, v.payload as "payload!", s.due_at
        from mesh.scheduled s, unnest(s.event_ids, s.event_types, s.payloads) as v (id, event_type, payload)
        where (s.partition_key = $1::uuid::text or s.flow_id = $1 and s.flow_id::text <> s.partition_key)
          and s.cause_id = any ($2) and starts_with(s.emitter, $3)
        order by s.id
        "#,
        cause.correlation_id,
        &[cause.id, cause.occurrence()],
        emitter,
    );
    let rows = select.fetch_all(&mut **tx).await?.into_iter();
    Ok(rows.map(|it| event(it.id, it.event_type, it.partition_key, &it.payload, Some(it.due_at))).collect())
}

fn event(event_id: Uuid, event_type: String, key: String, payload: &[u8], due_at: Option<OffsetDateTime>) -> Event {
    let body = String::from_utf8_lossy(payload).into_owned();
    Event { event_id, event_type, key, body, due_at: due_at.map(Timestamp::from_offset) }
}
