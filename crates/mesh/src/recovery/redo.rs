//! Reruns lost deliveries, requests and timer ticks through the service's own handlers.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use capture::StoredEvent;
use envelope::ids;
use futures_util::future::BoxFuture;
use ordering::recovery::{LostStep, Missed, Rehearsed, Work};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::acts::LostActs;
use super::hold::{self, Cause};
use super::rehearsal::{self, Rehearsal};
use super::sent::{self, Fence};
use super::subscribers::Subscribers;
use super::{RecoveryError, letters};
use crate::base::context::ServiceContext;
use crate::delivery::execution::isolated;
use crate::delivery::{
    Delivery, ErasedSubscriber, Execution, ExecutionEnd, Inbox, Incoming, Next, Prepared, Runs, Verdict,
};
use crate::handler::failure::{Failure, Postponed};
use crate::handler::kind::HandlerKind;
use crate::handler::replayable::{ErasedReplay, Redo};
use crate::handler::saga::table::{self, Row};
use crate::handler::subscriber::Handled;
use crate::handler::tx::{Database, ROUTE_PROBED, Tx};
use crate::nats::stream::{Stream, StreamError};
use crate::outbox::held::Diverged;
use crate::outbox::schedule;
use crate::postgres::errors::{database_error, is_outage};
use crate::sidecar::handler::library::Program;
use crate::store::postgres::dead_letter::Letter;
use crate::store::postgres::{SqlInbox, give_up};

/// How long a request or a timer tick may take.
const REDO_WITHIN: Duration = Duration::from_secs(30);

pub(super) struct Redoer<'a> {
    pub(super) database: Database,
    pub(super) delivery: Delivery<SqlInbox>,
    pub(super) stream: &'a Stream,
    pub(super) subscribers: &'a Subscribers<'a>,
    pub(super) replay: Option<Arc<dyn ErasedReplay>>,
    /// Present in the sidecar of a program on a library.
    pub(super) program: Option<Arc<dyn Program>>,
    pub(super) only_publishing: &'a [&'static str],
    pub(super) fence: Arc<Fence>,
    pub(super) acts: LostActs,
}

impl Work for Redoer<'_> {
    type Error = RecoveryError;
    type State = Row;

    async fn repeat(&self, step: &LostStep) -> Result<Result<(), String>, RecoveryError> {
        Box::pin(self.acts.redo_due()).await?;
        if step.cause.as_ref().is_some_and(|cause| self.acts.holds_back(cause)) {
            return Ok(Err("follows a correction of its saga's state that is not redone".to_owned()));
        }
        let events = self.events(&step.sequences).await?;
        let ended = match self.restored_cause(step, &events).await? {
            Some(cause) if cause.subscriber.kind() == HandlerKind::Absent => {
                ExecutionEnd::Failed(Failure::Reject(Unrepeatable("this build does not have its subscriber").into()))
            }
            Some(cause) => self.handle(cause, events).await,
            None => self.redo(events).await,
        };
        Ok(match outcome(ended)? {
            Ok(Verdict::Duplicate) => Err("was handled again before the rollback was noticed".to_owned()),
            outcome => outcome.map(drop),
        })
    }

    async fn handle_quietly(&self, missed: &Missed) -> Result<bool, RecoveryError> {
        Box::pin(self.acts.redo_due()).await?;
        if self.acts.holds_back(missed) {
            return Ok(false);
        }
        let Some(cause) = self.delivery_of(missed).await? else { return Ok(false) };
        Ok(outcome(self.handle(cause, Vec::new()).await)?.is_ok())
    }

    async fn rehearse(
        &self,
        missed: &Missed,
        found: Option<&Row>,
        sequences: &[u64],
    ) -> Result<Option<Rehearsed<Row>>, RecoveryError> {
        let Some(Cause { subscriber, incoming, .. }) = self.delivery_of(missed).await? else { return Ok(None) };
        let Some((saga, key)) = self.subscribers.state_of(missed.subscriber, incoming.raw()) else { return Ok(None) };
        let found = match found {
            Some(found) => found.clone(),
            None => table::read(self.database.pool(), saga, &key).await?.unwrap_or_else(|| rehearsal::blank(key)),
        };
        let Some(found) = self.acts.rehearse(saga, found, missed.sequence).await? else { return Ok(None) };
        let events = self.events(sequences).await?;
        let timeout = subscriber.policy().timeout;
        let incoming = self.as_seed_of(&events, missed.subscriber, incoming);
        let rehearsal = Rehearsal { subscriber, incoming, saga, found, events };
        let running = self.context().links.bound(rehearsal.run(self.database.clone(), Arc::clone(self.context())));
        let (sender, mut receiver) = oneshot::channel();
        let work = Box::pin(async {
            let sent = running.await.map(|rehearsed| sender.send(rehearsed));
            sent.map_or_else(ExecutionEnd::Failed, |_| ExecutionEnd::Settled(Verdict::Handled))
        });
        let ended = isolated("it", timeout, work).await;
        Ok(outcome(ended)?.ok().and_then(|_| receiver.try_recv().ok()))
    }

    async fn release(&self, letter: i64) -> Result<(), RecoveryError> {
        Ok(letters::release(self.database.pool(), letter).await?)
    }

    async fn hold(&self, step: &LostStep, now: &str) -> Result<(), RecoveryError> {
        let events = self.events(&step.sequences).await?;
        let cause = self.restored_cause(step, &events).await?;
        let database = self.database.clone();
        let context = Arc::clone(self.context());
        let fence = Arc::clone(&self.fence);
        let holding = hold::hold(database, context, fence, events, cause, now.to_owned());
        let held = tokio::spawn(self.context().links.bound(holding)).await;
        held.map_err(|error| RecoveryError::Outage(error.to_string()))?
    }
}

impl Redoer<'_> {
    /// Delivers as the consumer does, but parks a delivery that needs a retry, because the broker may not redeliver it.
    pub(super) async fn deliver(&self, missed: &Missed) -> Result<(), RecoveryError> {
        Box::pin(self.acts.redo_due()).await?;
        let Some(cause) = self.delivery_of(missed).await? else { return Ok(()) };
        if self.acts.holds_back(missed) {
            let holding = hold::behind_correction(self.database.clone(), Arc::clone(self.context()), cause);
            let held = tokio::spawn(self.context().links.bound(holding)).await;
            return Ok(held.map_err(|error| RecoveryError::Outage(error.to_string()))??);
        }
        let Cause { subscriber, incoming, .. } = cause;
        // Boxed, because the recovery's futures nest so deeply that an unoptimised build would overflow its stack.
        let delivered = Box::pin(self.delivery.deliver(&subscriber, &incoming, &mut Next::on_arrival(&incoming))).await;
        let why = "it was not settled during the recovery of the database";
        if delivered.verdict.is_settled()
            || self.delivery.park(subscriber.name(), &incoming, delivered.attempt, why).await
        {
            return Ok(());
        }
        Err(RecoveryError::Outage("a delivery could not be parked".to_owned()))
    }

    fn context(&self) -> &Arc<ServiceContext> {
        &self.delivery.context
    }

    fn subscriber(&self, name: &str) -> Option<Arc<dyn ErasedSubscriber>> {
        self.subscribers.registry.named(name).cloned()
    }

    pub(super) async fn events(&self, sequences: &[u64]) -> Result<Vec<StoredEvent>, RecoveryError> {
        let mut events = Vec::new();
        for &sequence in sequences {
            let message = self.stream.at(sequence).await?;
            let event = StoredEvent::new(message.raw, sequence, message.stored_at);
            events.push(event.map_err(|error| StreamError::Away(format!("message {sequence} has changed: {error}")))?);
        }
        Ok(events)
    }

    async fn delivery_of(&self, missed: &Missed) -> Result<Option<Cause>, RecoveryError> {
        let letter = missed.letter();
        let incoming = match letter {
            Some(id) => letters::message(self.database.pool(), id).await?,
            None => {
                let message = self.stream.at(missed.sequence).await?;
                Some(Incoming::new(message.raw, message.sequence, message.stored_at, true))
            }
        };
        let found = self.subscriber(missed.subscriber).zip(incoming);
        Ok(found.map(|(subscriber, incoming)| Cause { subscriber, incoming: Arc::new(incoming), letter }))
    }

    /// The delivery that published `events`. If they show that its call gave up, that is stored again, so that neither the redo
    /// nor a later redrive calls.
    async fn restored_cause(&self, step: &LostStep, events: &[StoredEvent]) -> Result<Option<Cause>, RecoveryError> {
        let cause = self.cause(step, events).await?;
        let last_error = events.first().and_then(|event| event.metadata().extension(envelope::headers::CE_GAVEUP));
        if let Some((cause, error)) = cause.as_ref().zip(last_error) {
            give_up::store(self.database.pool(), cause.incoming.id(), cause.subscriber.name(), error).await?;
        }
        Ok(cause)
    }

    async fn cause(&self, step: &LostStep, events: &[StoredEvent]) -> Result<Option<Cause>, RecoveryError> {
        if let Some(missed) = &step.cause {
            return self.delivery_of(missed).await;
        }
        let first = events.first().filter(|first| !first.is_scheduled());
        let delivery = first.and_then(|first| self.subscriber(first.emitter()).zip(first.metadata().causation_id));
        let Some((subscriber, cause)) = delivery else { return Ok(None) };
        let found = letters::find(self.database.pool(), subscriber.name(), cause).await?;
        Ok(found.map(|(id, incoming)| Cause { subscriber, incoming: Arc::new(incoming), letter: Some(id) }))
    }

    /// The delivery under the id from which `events` were derived. An earlier release may have handled it first, and derived them
    /// from the unscoped id.
    fn as_seed_of(&self, events: &[StoredEvent], subscriber: &str, incoming: Arc<Incoming>) -> Arc<Incoming> {
        let emitter = format!("{}/{subscriber}", self.context().name);
        let is_seed = |id: &Uuid| events.first().is_some_and(|it| it.occurrence() == ids::derive(*id, &emitter, 0));
        let recorded = incoming.unscoped_id().filter(is_seed).and_then(|id| incoming.recorded_as(id));
        recorded.map_or(incoming, Arc::new)
    }

    /// Handles a delivery that has to publish `events`, or nothing if there are none.
    async fn handle(&self, Cause { subscriber, incoming, letter }: Cause, events: Vec<StoredEvent>) -> ExecutionEnd {
        let inbox = self.delivery.inbox.clone();
        let fence = Arc::clone(&self.fence);
        let timeout = subscriber.policy().timeout;
        let incoming = self.as_seed_of(&events, subscriber.name(), incoming);
        let execution = Execution { name: subscriber.name(), incoming, attempt: 2, letter: letter.map(Letter::alone) };
        let database = self.database.clone();
        let work = Box::pin(async move {
            let mut handler = match subscriber.prepare(&execution.incoming, execution.attempt) {
                Ok(handler) => handler,
                Err(error) => return ExecutionEnd::Undecodable(error),
            };
            let remote = match handler.runs() {
                Runs::InTransaction | Runs::AfterStep(_) => None,
                Runs::AfterCall(call) => match inbox.call_outside(&execution, call).await {
                    Ok(()) => call.recording_claim(),
                    Err(ended) => return ended,
                },
                Runs::InProgram(remote) => Some(remote),
            };
            let Some(remote) = remote.filter(|remote| remote.subscriber().kind.is_of_library()) else {
                return inbox.run(execution, Box::new(Compared { handler, events, fence })).await;
            };
            match inbox.redo_in_library(execution, &*remote, &events).await {
                ExecutionEnd::Settled(Verdict::Handled) => {
                    let recorded = inbox.context.links.bound(record_apart(&database, &inbox.context, &fence, &events));
                    recorded.await.map_or_else(
                        |it| ExecutionEnd::Outage(it.to_string()),
                        |()| ExecutionEnd::Settled(Verdict::Handled),
                    )
                }
                ended => ended,
            }
        });
        isolated("it", timeout, work).await
    }

    /// Repeats the request or the timer tick that published `events`.
    async fn redo(&self, events: Vec<StoredEvent>) -> ExecutionEnd {
        let Some(first) = events.first() else { return ExecutionEnd::Settled(Verdict::Handled) };
        if self.subscriber(first.emitter()).is_some() && !first.is_scheduled() {
            return ExecutionEnd::Failed(Failure::Reject(
                Unrepeatable("its cause is not among the lost deliveries").into(),
            ));
        }
        // The newest version of the first event.
        let root = events.iter().rfind(|event| event.occurrence() == first.occurrence()).unwrap_or(first).clone();
        let database = self.database.clone();
        let context = Arc::clone(self.context());
        let replay = self.replay.clone();
        let fence = Arc::clone(&self.fence);
        let only_publishes = self.only_publishing.contains(&root.emitter());
        let is_request = !root.is_scheduled() && root.metadata().event_type.name != ROUTE_PROBED;
        let inbox = self.delivery.inbox.clone();
        let program = self.program.clone();
        let transaction = async move {
            if let Some(program) = program.filter(|_| is_request && !only_publishes) {
                if inbox.redo_request(&program, &root, &events, REDO_WITHIN).await? == Redo::Unknown {
                    return Err(Failure::Reject(Unrepeatable("the program has no redo for it").into()));
                }
                return record_apart(&database, &context, &fence, &events).await;
            }
            let mut tx = Tx::begin_redo(&database, &context, &root).await?;
            match redo_in(&mut tx, replay.as_deref(), only_publishes, &root, &events, &fence).await {
                Ok(()) => Ok(tx.commit().await?),
                Err(failure) => {
                    tx.rollback().await?;
                    Err(failure)
                }
            }
        };
        let transaction = self.context().links.bound(transaction);
        let work = Box::pin(async {
            transaction.await.map_or_else(ExecutionEnd::Failed, |()| ExecutionEnd::Settled(Verdict::Handled))
        });
        isolated("it", REDO_WITHIN.saturating_mul(2), work).await
    }
}

async fn redo_in(
    tx: &mut Tx,
    replay: Option<&dyn ErasedReplay>,
    only_publishes: bool,
    root: &StoredEvent,
    events: &[StoredEvent],
    fence: &Fence,
) -> Result<(), Failure> {
    // What `doctor` publishes has no effect to redo.
    if root.metadata().event_type.name == ROUTE_PROBED {
        return record(tx, fence, events).await;
    }
    // The only effect of publishing a scheduled event is its removal from the schedule.
    if root.is_scheduled() {
        schedule::remove(tx, &root.metadata().key, root.id()).await?;
        return record(tx, fence, events).await;
    }
    tx.repeat.original_time = Some(root.metadata().time);
    let redone = match replay {
        Some(replay) => replay.redo(tx, root).await?,
        None => Redo::Unknown,
    };
    match redone {
        Redo::Done => compare(tx, fence, events).await?,
        Redo::Unknown if only_publishes => record(tx, fence, events).await?,
        Redo::Unknown => {
            return Err(Failure::Reject(Unrepeatable("the service's `Replay::redo` does not know it").into()));
        }
    }
    Ok(sent::restore_key(tx, root).await?)
}

/// Why a step cannot be attempted.
#[derive(Debug, thiserror::Error)]
#[error("cannot be repeated: {0}")]
struct Unrepeatable(&'static str);

/// A handler whose transaction is committed only if it publishes what the stream holds.
struct Compared {
    handler: Box<dyn Prepared>,
    events: Vec<StoredEvent>,
    fence: Arc<Fence>,
}

impl Prepared for Compared {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move {
            tx.repeat.original_time = self.events.first().map(|event| event.metadata().time);
            let handled = self.handler.run(tx).await?;
            if self.events.is_empty() && tx.staged_count() > 0 {
                return Err(Failure::Reject(anyhow!("it publishes")));
            }
            compare(tx, &self.fence, &self.events).await?;
            Ok(handled)
        })
    }

    /// A call has been made by now, and only the runtime's own transaction can be compared.
    fn runs(&mut self) -> Runs<'_> {
        match self.handler.runs() {
            Runs::AfterStep(step) => Runs::AfterStep(step),
            Runs::InTransaction | Runs::AfterCall(_) | Runs::InProgram(_) => Runs::InTransaction,
        }
    }
}

async fn compare(tx: &mut Tx, fence: &Fence, events: &[StoredEvent]) -> Result<(), Failure> {
    let published: Vec<_> = events.iter().map(sent::published).collect();
    tx.take_published(&published).map_err(|diverged| Failure::Reject(diverged.into()))?;
    record(tx, fence, events).await
}

async fn record(tx: &mut Tx, fence: &Fence, events: &[StoredEvent]) -> Result<(), Failure> {
    if !fence.holds(tx).await? {
        return Err(Failure::Outage(RecoveryError::NotOurs.into()));
    }
    for event in events {
        sent::record(tx, fence, event).await?;
    }
    Ok(())
}

/// Records as sent the events that a library has committed again, which takes them out of the outbox. After a crash before this,
/// the relay publishes them a second time, as duplicates.
async fn record_apart(
    database: &Database,
    context: &Arc<ServiceContext>,
    fence: &Fence,
    events: &[StoredEvent],
) -> Result<(), Failure> {
    let Some(first) = events.first() else { return Ok(()) };
    let mut tx = Tx::begin_redo(database, context, first).await?;
    let recorded = record(&mut tx, fence, events).await;
    if recorded.is_ok() {
        tx.commit().await?;
    } else {
        tx.rollback().await?;
    }
    recorded
}

/// Classifies an execution. An outage is the outer error and ends the iteration. The inner error completes the phrase "now it".
fn outcome(ended: ExecutionEnd) -> Result<Result<Verdict, String>, RecoveryError> {
    Ok(Err(match ended {
        ExecutionEnd::Settled(verdict) => return Ok(Ok(verdict)),
        ExecutionEnd::Outage(why) => return Err(RecoveryError::Outage(why)),
        ExecutionEnd::Failed(failure)
            if matches!(failure, Failure::Outage(_)) || database_error(failure.error()).is_some_and(is_outage) =>
        {
            return Err(RecoveryError::Outage(failure.to_string()));
        }
        // A library's transaction has only lost to another one, which is no reason to hold its key.
        ExecutionEnd::Failed(Failure::Conflict(error)) if error.is::<Postponed>() => {
            return Err(RecoveryError::Outage(error.to_string()));
        }
        ExecutionEnd::Failed(failure) => match failure.error().downcast_ref::<Diverged>() {
            Some(diverged) => diverged.now.clone(),
            None if failure.error().is::<Unrepeatable>() => failure.to_string(),
            None => format!("fails: {failure}"),
        },
        ExecutionEnd::Behind(event) | ExecutionEnd::Queued(event) => format!("waits for the dead letter of {event}"),
        ExecutionEnd::Elsewhere => "is a dead letter that is discarded or in use".to_owned(),
        ExecutionEnd::Undecodable(error) => format!("cannot decode its cause: {error}"),
    }))
}
