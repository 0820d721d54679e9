//! A service's type-erased subscribers, looked up by event type.

use std::sync::Arc;
use std::time::Duration;

use contracts::Publishes;
use envelope::{DecodeError, Event, EventType, Lift, decode_peeked};
use futures_util::future::BoxFuture;
use sqlx::PgPool;
use tokio::sync::{Semaphore, oneshot};
use tracing::Span;
use uuid::Uuid;

use super::{Incoming, Outage, Verdict, give_up};
use crate::base::gathering::Gathering;
use crate::base::metrics;
use crate::handler::call::{Call, GaveUp};
use crate::handler::failure::Failure;
use crate::handler::fairness::Fairness;
use crate::handler::rate::Rate;
use crate::handler::remote::RemoteSubscriber;
use crate::handler::remote::library::Endpoint;
use crate::handler::saga::remote::{Asked, ClaimedStep, Turn};
use crate::handler::saga::table::Row;
use crate::handler::subscriber::{BatchSubscriber, Handled, Policy, Received, Subscriber, no_reset_hook};
use crate::handler::tx::Tx;

/// A subscriber with its event type erased. Its handler receives a `Context`.
pub(crate) trait ErasedSubscriber<Context = Tx>: Send + Sync {
    fn declaration(&self) -> Declaration;
    fn policy(&self) -> Policy;
    /// Decodes the message; the result runs the handler.
    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared<Context>>, DecodeError>;

    /// Decodes first deliveries for one call of a batch handler; `None` for other subscribers. The second value marks the
    /// messages that could be decoded.
    fn prepare_batch(self: Arc<Self>, _: &[&Incoming]) -> Option<(Box<dyn PreparedBatch<Context>>, Vec<bool>)> {
        None
    }

    /// Whether this is a batch subscriber.
    fn takes_batches(&self) -> bool {
        false
    }

    /// Whether its deliveries may share a transaction with others.
    fn shares_transactions(&self) -> bool {
        true
    }

    /// The limit on concurrent calls, for a subscriber that calls another system.
    fn call_permits(&self) -> Option<&Semaphore> {
        None
    }

    /// The number of those permits.
    fn calls_max(&self) -> Option<usize> {
        None
    }

    /// Whether its requests may have an effect that no rollback undoes. Those to a library's claims and steps have none.
    fn calls_outside(&self) -> bool {
        self.call_permits().is_some()
    }

    /// The events that it may publish, if it declares them.
    fn published_names(&self) -> Option<Vec<String>> {
        self.declaration().publishes.names()
    }

    /// Present if a library claims its deliveries.
    fn library_claims(&self) -> Option<LibraryClaims<'_>> {
        None
    }

    /// Present if a library takes its deliveries in lists.
    fn gathering(&self) -> Option<&Gathering<Listed>> {
        None
    }

    /// Present if it is a library's pure step, whose answers the runtime commits.
    fn library_steps(&self) -> Option<Arc<dyn LibrarySteps>> {
        None
    }

    fn rate_limit(&self) -> Option<Rate> {
        None
    }

    fn fairness(&self) -> Option<Fairness> {
        None
    }

    /// Whether it has a reset hook.
    fn rebuilds(&self) -> bool {
        false
    }

    /// The read model that it fills together with others.
    fn read_model(&self) -> Option<&'static str> {
        None
    }

    fn reset<'a>(&'a self, _: &'a mut Context) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async { Err(no_reset_hook()) })
    }

    /// Whether a program without a library claims its deliveries.
    fn claims_remotely(&self) -> bool {
        false
    }

    /// Whether the handler is the program that this process is the sidecar of.
    fn posts_to_own_program(&self) -> bool {
        false
    }

    /// Whether it only [stands in](super::absent) for a declared subscriber that this build lacks.
    fn is_absent(&self) -> bool {
        false
    }

    /// Checks that the handler's dependencies are available.
    fn probe(&self) -> BoxFuture<'_, Result<(), Outage>>;
}

/// Where a library takes a subscriber's deliveries, and how many in one request.
pub(crate) struct LibraryClaims<'a> {
    pub(crate) endpoint: &'a Endpoint,
    pub(crate) batch: usize,
}

/// The name and the events of a subscriber of any kind.
pub(crate) struct Declaration {
    name: &'static str,
    publishes: Publishes,
    consumed: Consumed,
    body_schema: fn() -> Option<serde_json::Value>,
}

/// A subscriber's event, from a Rust type or from configuration.
enum Consumed {
    Typed(fn() -> EventType, &'static [(u16, Lift)]),
    Untyped(&'static EventType, &'static [u16]),
}

impl Declaration {
    pub(super) fn of<E: Event>(name: &'static str, publishes: Publishes) -> Self {
        Self { name, publishes, consumed: Consumed::Typed(EventType::of::<E>, E::LIFTS), body_schema: E::body_schema }
    }

    pub(super) fn untyped(name: &'static str, event: &'static EventType, older_majors: &'static [u16]) -> Self {
        Self {
            name,
            publishes: Publishes::UNSTATED,
            consumed: Consumed::Untyped(event, older_majors),
            body_schema: || None,
        }
    }
}

impl<Context> dyn ErasedSubscriber<Context> + '_ {
    pub(crate) fn name(&self) -> &'static str {
        self.declaration().name
    }

    pub(crate) fn publishes(&self) -> Publishes {
        self.declaration().publishes
    }

    pub(crate) fn event_type(&self) -> EventType {
        match self.declaration().consumed {
            Consumed::Typed(event_type, _) => event_type(),
            Consumed::Untyped(event_type, _) => event_type.clone(),
        }
    }

    /// The major versions of the event that the subscriber reads, oldest first. Older ones are upcast.
    pub(crate) fn reads(&self) -> Vec<EventType> {
        let current = self.event_type();
        let mut majors = match self.declaration().consumed {
            Consumed::Typed(_, upcasts) => upcasts.iter().map(|(from, _)| *from).collect(),
            Consumed::Untyped(_, older) => older.to_vec(),
        };
        majors.push(current.major);
        majors.sort_unstable();
        majors.into_iter().map(|major| EventType { major, ..current.clone() }).collect()
    }

    /// Its rate limits: the one for all events, and the one for each tenant.
    pub(crate) fn rates(&self) -> impl Iterator<Item = Rate> {
        self.rate_limit().into_iter().chain(self.fairness().and_then(|fairness| fairness.rate))
    }

    pub(crate) fn is_rate_limited(&self) -> bool {
        self.rates().next().is_some()
    }

    /// The event's tenant, if the subscriber is fair among tenants.
    pub(crate) fn tenant(&self, incoming: &Incoming) -> Option<i64> {
        Some(self.fairness()?.tenant(incoming.metadata().ok()?))
    }

    pub(crate) fn body_schema(&self) -> Option<serde_json::Value> {
        (self.declaration().body_schema)()
    }
}

/// A decoded message, bound to its handler.
pub(crate) trait Prepared<Context = Tx>: Send {
    fn run<'a>(self: Box<Self>, context: &'a mut Context) -> BoxFuture<'a, Result<Handled, Failure>>;

    /// The call that has to be made first, outside any transaction.
    fn outside_call(&mut self) -> Option<&mut dyn PreparedCall> {
        None
    }

    /// The request to a program that claims and commits the delivery itself. It follows the outside call, if there is one.
    fn remote_claim(&self) -> Option<Arc<dyn RemoteClaim>> {
        None
    }

    /// The request to a saga's step in another program, which precedes the transaction. The turn is held until that has ended.
    fn ask_step<'a>(&'a mut self, _: &'a PgPool, _service: &'a str) -> Option<BoxFuture<'a, Option<Turn>>> {
        None
    }

    /// Makes that request about this state in place of the stored one.
    fn suppose_state(&mut self, _: &Row) {}
}

/// A delivery that waits for its [list](super::lists).
#[derive(Debug)]
pub(crate) struct Listed {
    pub(super) incoming: Arc<Incoming>,
    pub(super) span: Span,
    /// It is dropped if the delivery has to run alone.
    pub(super) verdict: oneshot::Sender<Verdict>,
}

/// A library's pure step, which can be asked about several events at once.
pub(crate) trait LibrarySteps: Send + Sync {
    /// Reads the states of the deliveries, and posts them as one list. A delivery is left out if it cannot be read, or if another
    /// step of this process, or an earlier delivery, has its saga's key.
    fn ask_all<'a>(
        self: Arc<Self>,
        deliveries: &'a [(&'a Incoming, &'a Span)],
        pool: &'a PgPool,
        service: &'a str,
    ) -> BoxFuture<'a, Result<AskedList, Failure>>;

    /// The call that applies these answers in a transaction.
    fn prepare_commit(self: Arc<Self>, asked: Vec<Asked>) -> Box<dyn PreparedBatch>;
}

/// The answers of a pure step to a list.
pub(crate) struct AskedList {
    /// The indexes of the deliveries that were in the list.
    pub(crate) places: Vec<usize>,
    pub(crate) asked: Vec<Asked>,
    /// They have to be held until the transaction has ended.
    pub(crate) turns: Vec<Turn>,
}

/// A delivery to a program that calls `mesh.claim`.
pub(crate) trait RemoteClaim: Send + Sync {
    fn subscriber(&self) -> &RemoteSubscriber;

    /// Sends the event, with its idempotency key and the argument for `mesh.claim`. Returns the handler's time, or zero if the
    /// program reports none.
    fn post<'a>(&'a self, key: Uuid, ticket: &'a str, sending: Sending) -> BoxFuture<'a, Result<Duration, Failure>>;

    /// The event as [`post`](Self::post) sends it.
    fn cloud_event(&self, ticket: &str) -> serde_json::Result<String>;

    /// The state that the program's transaction locks, if it is a saga's step.
    fn step(&self) -> Result<Option<ClaimedStep>, Failure> {
        Ok(None)
    }

    /// The last error, if the transaction is that of a call that gave up.
    fn gave_up(&self) -> Option<&str> {
        None
    }

    /// Whether a library owns the transaction, so that the claim cannot commit without the work.
    fn is_of_library(&self) -> bool {
        false
    }
}

/// The circumstances of a [`RemoteClaim::post`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sending {
    Usual,
    /// It follows a closed connection in the same attempt.
    Resend,
    /// The database has lost the delivery.
    Redo,
}

/// The call that precedes a handler's transaction.
pub(crate) trait PreparedCall: Send {
    /// Makes the call, and returns its result as JSON.
    fn call(&mut self, call: Call) -> BoxFuture<'_, Result<String, Failure>>;

    /// Sets the result that the handler records.
    fn answer(&mut self, result: String);

    /// Present if the call has a function for giving up.
    fn limits(&self) -> Option<give_up::Limits> {
        None
    }

    /// Has that function run in place of the one that records a result.
    fn give_up(&mut self, _: GaveUp) {}

    /// Whether the callee is part of a replay's sandbox, so that the replay calls it instead of using the captured result.
    fn is_sandboxed(&self) -> bool {
        false
    }
}

/// Decoded messages, bound to one call of their batch handler.
pub(crate) trait PreparedBatch<Context = Tx>: Send {
    fn run<'a>(self: Box<Self>, context: &'a mut Context) -> BoxFuture<'a, Result<Vec<Handled>, Failure>>;
}

struct Typed<S>(S);

struct Pending<S: Subscriber<Context>, Context: Send> {
    subscriber: Arc<Typed<S>>,
    received: Received<S::Event>,
}

impl<S: Subscriber<Context>, Context: Send + 'static> ErasedSubscriber<Context> for Typed<S> {
    fn declaration(&self) -> Declaration {
        Declaration::of::<S::Event>(S::NAME, S::PUBLISHES)
    }

    fn policy(&self) -> Policy {
        self.0.policy()
    }

    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared<Context>>, DecodeError> {
        let received = received(incoming, attempt)?;
        Ok(Box::new(Pending { subscriber: self, received }))
    }

    fn shares_transactions(&self) -> bool {
        S::SHARES_TRANSACTIONS
    }

    fn rate_limit(&self) -> Option<Rate> {
        self.0.rate_limit()
    }

    fn fairness(&self) -> Option<Fairness> {
        self.0.fairness()
    }

    fn rebuilds(&self) -> bool {
        S::REBUILDS
    }

    fn read_model(&self) -> Option<&'static str> {
        S::READ_MODEL
    }

    fn reset<'a>(&'a self, context: &'a mut Context) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.0.reset(context))
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), Outage>> {
        Box::pin(async { self.0.probe().await.map_err(|error| Outage(format!("{}: {error:#}", S::NAME))) })
    }
}

impl<S: Subscriber<Context>, Context: Send> Prepared<Context> for Pending<S, Context> {
    fn run<'a>(self: Box<Self>, context: &'a mut Context) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move { self.subscriber.0.handle(context, self.received).await })
    }
}

struct TypedBatch<S>(S);

struct PendingBatch<S: BatchSubscriber> {
    subscriber: Arc<TypedBatch<S>>,
    received: Vec<Received<S::Event>>,
}

impl<S: BatchSubscriber> ErasedSubscriber for TypedBatch<S> {
    fn declaration(&self) -> Declaration {
        Declaration::of::<S::Event>(S::NAME, S::PUBLISHES)
    }

    fn policy(&self) -> Policy {
        self.0.policy()
    }

    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared>, DecodeError> {
        let received = vec![received(incoming, attempt)?];
        Ok(Box::new(PendingBatch { subscriber: self, received }))
    }

    fn prepare_batch(self: Arc<Self>, incoming: &[&Incoming]) -> Option<(Box<dyn PreparedBatch>, Vec<bool>)> {
        let decoded: Vec<_> = incoming.iter().map(|incoming| received(incoming, 1).ok()).collect();
        let readable = decoded.iter().map(Option::is_some).collect();
        let received = decoded.into_iter().flatten().collect();
        Some((Box::new(PendingBatch { subscriber: self, received }), readable))
    }

    fn rebuilds(&self) -> bool {
        S::REBUILDS
    }

    fn read_model(&self) -> Option<&'static str> {
        S::READ_MODEL
    }

    fn reset<'a>(&'a self, tx: &'a mut Tx) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.0.reset(tx))
    }

    fn takes_batches(&self) -> bool {
        true
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), Outage>> {
        Box::pin(async { Ok(()) })
    }
}

impl<S: BatchSubscriber> PendingBatch<S> {
    async fn handle(self, tx: &mut Tx) -> Result<Vec<Handled>, Failure> {
        let handled = self.subscriber.0.handle(tx, &self.received).await?;
        if handled.len() == self.received.len() {
            return Ok(handled);
        }
        let (answers, events) = (handled.len(), self.received.len());
        Err(Failure::Retry(anyhow::anyhow!("the handler gave {answers} answers for {events} events")))
    }
}

impl<S: BatchSubscriber> PreparedBatch for PendingBatch<S> {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Vec<Handled>, Failure>> {
        Box::pin(self.handle(tx))
    }
}

impl<S: BatchSubscriber> Prepared for PendingBatch<S> {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move {
            let handled = self.handle(tx).await?;
            handled
                .first()
                .copied()
                .ok_or_else(|| Failure::Retry(anyhow::anyhow!("the batch handler returned no result")))
        })
    }
}

/// Decodes the event and its envelope.
pub(super) fn received<E: Event>(incoming: &Incoming, attempt: u32) -> Result<Received<E>, DecodeError> {
    let metadata = incoming.metadata().map_err(Clone::clone)?;
    let event = decode_peeked(metadata, incoming.raw())?;
    Ok(Received { event, metadata: metadata.clone(), attempt })
}

/// All subscribers of one service.
pub(crate) struct Registry<Context = Tx> {
    subscribers: Vec<Arc<dyn ErasedSubscriber<Context>>>,
}

impl<Context> Clone for Registry<Context> {
    fn clone(&self) -> Self {
        Self { subscribers: self.subscribers.clone() }
    }
}

impl<Context> Default for Registry<Context> {
    fn default() -> Self {
        Self { subscribers: Vec::new() }
    }
}

impl<Context: Send + 'static> Registry<Context> {
    pub(crate) fn add(&mut self, subscriber: impl Subscriber<Context>) {
        self.subscribers.push(Arc::new(Typed(subscriber)));
    }
}

impl Registry {
    pub(crate) fn add_batch(&mut self, subscriber: impl BatchSubscriber) {
        self.subscribers.push(Arc::new(TypedBatch(subscriber)));
    }
}

impl<Context> Registry<Context> {
    pub(super) fn push(&mut self, subscriber: Arc<dyn ErasedSubscriber<Context>>) {
        self.subscribers.push(subscriber);
    }

    /// Whether any subscriber calls another system.
    pub(crate) fn makes_calls(&self) -> bool {
        self.iter().any(|subscriber| subscriber.call_permits().is_some())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.subscribers.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<dyn ErasedSubscriber<Context>>> {
        self.subscribers.iter()
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Arc<dyn ErasedSubscriber<Context>>> {
        self.iter().find(|subscriber| subscriber.name() == name)
    }

    /// Makes the counters of every subscriber visible at 0.
    pub(crate) fn declare_metrics(&self) {
        for subscriber in self.iter() {
            metrics::subscriber_declared(subscriber.name(), &Verdict::LABELS);
            if subscriber.claims_remotely() {
                metrics::failed_after_claim(subscriber.name(), 0);
            }
        }
    }

    /// The subscribers of an event type, in any major version.
    pub(crate) fn subscribed(&self, event_type: &EventType) -> Vec<Arc<dyn ErasedSubscriber<Context>>> {
        self.iter().filter(|subscriber| subscriber.event_type().same_event(event_type)).cloned().collect()
    }

    /// Finds a name that two subscribers share, which would mix up their inbox entries and derived ids.
    pub(crate) fn duplicate_name(&self) -> Option<&'static str> {
        let mut names: Vec<_> = self.iter().map(|subscriber| subscriber.name()).collect();
        names.sort_unstable();
        names.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0])
    }
}

impl<Context> std::fmt::Debug for Registry<Context> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter().map(|subscriber| subscriber.name())).finish()
    }
}
