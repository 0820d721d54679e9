//! A service's type-erased subscribers, looked up by event type.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use envelope::{DecodeError, Event, EventType, decode_peeked};
use futures_util::future::BoxFuture;
use sagamesh_contracts::Publishes;
use sqlx::PgPool;
use tokio::sync::{Semaphore, oneshot};
use tracing::Span;
use uuid::Uuid;

use super::give_up::Limits;
use super::{Incoming, Verdict};
use crate::base::context::ServiceContext;
use crate::base::gathering::Gathering;
use crate::base::metrics;
use crate::handler::call::{Call, GaveUp};
use crate::handler::failure::Failure;
use crate::handler::kind::{HandlerKind, Mode};
use crate::handler::options::Options;
use crate::handler::saga::table::Row;
use crate::handler::subscriber::{BatchSubscriber, Handled, Policy, Received, Subscriber, no_reset_hook};
use crate::handler::tx::Tx;
use crate::sidecar::handler::RemoteSubscriber;
use crate::sidecar::handler::library::Endpoint;
use crate::sidecar::handler::saga::{Asked, ClaimedStep, Turn};

/// The time allowed beyond a request itself, for counting it, storing its result, and the transaction that records it.
const RECORD_WITHIN: Duration = Duration::from_secs(30);

/// A subscriber with its event type erased. Its handler receives a `Context`.
pub(crate) trait ErasedSubscriber<Context = Tx>: Send + Sync {
    fn declaration(&self) -> &Declaration;

    /// The options are read anew each time, because a subscriber in Rust may change its policy or its rate while it runs.
    fn options(&self) -> Options;

    /// Decodes the message; the result runs the handler.
    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared<Context>>, DecodeError>;

    /// Decodes first deliveries for one call of a batch handler; `None` for other subscribers. The second value marks the
    /// messages that could be decoded.
    fn prepare_batch(self: Arc<Self>, _: &[&Incoming]) -> Option<(Box<dyn PreparedBatch<Context>>, Vec<bool>)> {
        None
    }

    fn reset<'a>(&'a self, _: &'a mut Context) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async { Err(no_reset_hook()) })
    }

    /// Checks that the handler's dependencies are available.
    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

/// All that is fixed when a subscriber is registered.
pub(crate) struct Declaration {
    name: &'static str,
    kind: HandlerKind,
    event: EventType,
    older_majors: Vec<u16>,
    publishes: Publishes,
    body_schema: fn() -> Option<serde_json::Value>,
    /// One for each request in flight, if the subscriber makes requests.
    permits: Option<Semaphore>,
    pub(crate) library: Option<LibraryRoute>,
}

/// The way to a subscriber of a library.
pub(crate) struct LibraryRoute {
    pub(crate) subscriber: Arc<RemoteSubscriber>,
    pub(crate) endpoint: Endpoint,
    /// Present if it takes its deliveries in lists.
    pub(crate) gathering: Option<Gathering<Listed>>,
    /// Present if it is a pure step, whose answers the runtime commits.
    pub(crate) steps: Option<Arc<dyn LibrarySteps>>,
}

impl Declaration {
    /// The declaration of a subscriber whose event has no Rust type.
    pub(crate) fn new(name: &'static str, kind: HandlerKind, event: EventType, older_majors: Vec<u16>) -> Self {
        let publishes = Publishes::UNSTATED;
        Self { name, kind, event, older_majors, publishes, body_schema: || None, permits: None, library: None }
    }

    pub(super) fn of<E: Event>(name: &'static str, kind: HandlerKind, publishes: Publishes) -> Self {
        let older_majors = E::LIFTS.iter().map(|(from, _)| *from).collect();
        Self { publishes, body_schema: E::body_schema, ..Self::new(name, kind, EventType::of::<E>(), older_majors) }
    }

    pub(crate) fn with_permits(self, concurrency: NonZeroUsize) -> Self {
        Self { permits: Some(Semaphore::new(concurrency.get().min(Semaphore::MAX_PERMITS))), ..self }
    }
}

impl<Context> dyn ErasedSubscriber<Context> + '_ {
    pub(crate) fn name(&self) -> &'static str {
        self.declaration().name
    }

    pub(crate) fn kind(&self) -> HandlerKind {
        self.declaration().kind
    }

    pub(crate) fn publishes(&self) -> Publishes {
        self.declaration().publishes
    }

    /// The events that it may publish, if it declares them.
    pub(crate) fn published_names(&self) -> Option<Vec<String>> {
        let of_library = self.library().map(|it| it.subscriber.publishes.iter().map(ToString::to_string).collect());
        of_library.or_else(|| self.publishes().names())
    }

    pub(crate) fn event_type(&self) -> &EventType {
        &self.declaration().event
    }

    /// The major versions of the event that the subscriber reads, oldest first. Older ones are upcast.
    pub(crate) fn reads(&self) -> Vec<EventType> {
        let Declaration { event, older_majors, .. } = self.declaration();
        let mut majors = [older_majors.as_slice(), &[event.major]].concat();
        majors.sort_unstable();
        majors.into_iter().map(|major| EventType { major, ..event.clone() }).collect()
    }

    /// Whether the message has a major version that the subscriber does not read.
    pub(crate) fn lacks_version_of(&self, incoming: &Incoming) -> bool {
        let Declaration { event, older_majors, .. } = self.declaration();
        let major = incoming.metadata().map(|metadata| metadata.event_type.major);
        major.is_ok_and(|major| major != event.major && !older_majors.contains(&major))
    }

    pub(crate) fn body_schema(&self) -> Option<serde_json::Value> {
        (self.declaration().body_schema)()
    }

    /// The policy of a whole delivery. The one in the options leaves out what follows a request.
    pub(crate) fn policy(&self) -> Policy {
        let kind = self.kind();
        let options = self.options();
        let mut policy = options.policy;
        if kind.makes_requests() {
            // The result of a library's call may be posted after the call.
            let requests = if kind == HandlerKind::LibraryCall { 2 } else { 1 };
            policy.timeout = policy.timeout.saturating_mul(requests).saturating_add(RECORD_WITHIN);
            policy.attempts_max = Limits::of(options).map_or(policy.attempts_max, Limits::delivery_attempts);
        }
        policy
    }

    /// Whether its handler may run in a transaction that the runtime shares among deliveries.
    pub(crate) fn may_share(&self) -> bool {
        self.options().shares_transactions && !self.kind().makes_requests()
    }

    pub(crate) fn is_rate_limited(&self) -> bool {
        self.options().rates().next().is_some()
    }

    /// The event's tenant, if the subscriber is fair among tenants.
    pub(crate) fn tenant(&self, incoming: &Incoming) -> Option<i64> {
        Some(self.options().fairness?.tenant(incoming.metadata().ok()?))
    }

    /// The limit on concurrent requests, if it makes any.
    pub(super) fn call_permits(&self) -> Option<&Semaphore> {
        self.declaration().permits.as_ref()
    }

    /// The time after which its call gives up, if it does.
    pub(crate) fn time_limit(&self) -> Option<Duration> {
        Limits::of(self.options())?.time
    }

    /// The number of those permits.
    pub(crate) fn calls_max(&self) -> Option<usize> {
        self.call_permits().map(|_| self.options().concurrency.get())
    }

    pub(crate) fn library(&self) -> Option<&LibraryRoute> {
        self.declaration().library.as_ref()
    }

    /// Where a library takes its deliveries, if the library also claims them.
    pub(crate) fn library_claims(&self) -> Option<&Endpoint> {
        self.library().filter(|_| self.kind().is_transaction_of_library()).map(|library| &library.endpoint)
    }
}

/// A decoded message, bound to its handler.
pub(crate) trait Prepared<Context = Tx>: Send {
    /// Runs the handler's part of the runtime's transaction.
    fn run<'a>(self: Box<Self>, context: &'a mut Context) -> BoxFuture<'a, Result<Handled, Failure>>;

    fn runs(&mut self) -> Runs<'_> {
        Runs::InTransaction
    }
}

/// How a handler runs.
pub(crate) enum Runs<'a> {
    /// In the runtime's transaction, and nowhere else.
    InTransaction,
    /// It first makes a call, outside any transaction. The runtime's transaction or a library then records the result.
    AfterCall(&'a mut dyn PreparedCall),
    /// A library's pure step is asked first, and the runtime's transaction stores the answer.
    AfterStep(&'a mut dyn PreparedStep),
    /// In another program, which claims and commits the delivery itself.
    InProgram(Arc<dyn RemoteClaim>),
}

/// The request to a saga's pure step in another program.
pub(crate) trait PreparedStep: Send {
    /// Makes the request. The turn has to be held until the transaction has ended.
    fn ask<'a>(&'a mut self, pool: &'a PgPool, service: &'a str) -> BoxFuture<'a, Option<Turn>>;

    /// Makes the request be about this state in place of the stored one.
    fn suppose_state(&mut self, state: &Row);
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
        context: &'a ServiceContext,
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

    /// Whether a handler of the service records how the call has ended, and not the runtime alone.
    fn has_recording_handler(&self) -> bool;

    /// The request with which a library records how the call has ended, if it does that in its own transaction.
    fn recording_claim(&self) -> Option<Arc<dyn RemoteClaim>> {
        None
    }

    /// Present if the call has a function for giving up.
    fn limits(&self) -> Option<Limits> {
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

struct Typed<S> {
    subscriber: S,
    declaration: Declaration,
}

struct Pending<S: Subscriber<Context>, Context: Send> {
    typed: Arc<Typed<S>>,
    received: Received<S::Event>,
}

impl<S: Subscriber<Context>, Context: Send + 'static> ErasedSubscriber<Context> for Typed<S> {
    fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    fn options(&self) -> Options {
        Options::of(&self.subscriber)
    }

    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared<Context>>, DecodeError> {
        Ok(Box::new(Pending { typed: self, received: received(incoming, attempt)? }))
    }

    fn reset<'a>(&'a self, context: &'a mut Context) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.subscriber.reset(context))
    }

    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(self.subscriber.probe())
    }
}

impl<S: Subscriber<Context>, Context: Send> Prepared<Context> for Pending<S, Context> {
    fn run<'a>(self: Box<Self>, context: &'a mut Context) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move { self.typed.subscriber.handle(context, self.received).await })
    }
}

struct TypedBatch<S> {
    subscriber: S,
    declaration: Declaration,
}

struct PendingBatch<S: BatchSubscriber> {
    typed: Arc<TypedBatch<S>>,
    received: Vec<Received<S::Event>>,
}

impl<S: BatchSubscriber> ErasedSubscriber for TypedBatch<S> {
    fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    fn options(&self) -> Options {
        Options::of_batch(&self.subscriber)
    }

    fn prepare(self: Arc<Self>, incoming: &Incoming, attempt: u32) -> Result<Box<dyn Prepared>, DecodeError> {
        let received = vec![received(incoming, attempt)?];
        Ok(Box::new(PendingBatch { typed: self, received }))
    }

    fn prepare_batch(self: Arc<Self>, incoming: &[&Incoming]) -> Option<(Box<dyn PreparedBatch>, Vec<bool>)> {
        let decoded: Vec<_> = incoming.iter().map(|incoming| received(incoming, 1).ok()).collect();
        let readable = decoded.iter().map(Option::is_some).collect();
        let received = decoded.into_iter().flatten().collect();
        Some((Box::new(PendingBatch { typed: self, received }), readable))
    }

    fn reset<'a>(&'a self, tx: &'a mut Tx) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.subscriber.reset(tx))
    }
}

impl<S: BatchSubscriber> PendingBatch<S> {
    async fn handle(self, tx: &mut Tx) -> Result<Vec<Handled>, Failure> {
        let handled = self.typed.subscriber.handle(tx, &self.received).await?;
        if handled.len() == self.received.len() {
            return Ok(handled);
        }
        let answers = handled.len();
        let events = self.received.len();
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
    pub(crate) fn add<S: Subscriber<Context>>(&mut self, subscriber: S) {
        let declaration = Declaration::of::<S::Event>(S::NAME, HandlerKind::Plain, S::PUBLISHES);
        self.push(Arc::new(Typed { subscriber, declaration }));
    }
}

impl Registry {
    pub(crate) fn add_batch<S: BatchSubscriber>(&mut self, subscriber: S) {
        let declaration = Declaration::of::<S::Event>(S::NAME, HandlerKind::Batch, S::PUBLISHES);
        self.push(Arc::new(TypedBatch { subscriber, declaration }));
    }
}

impl<Context> Registry<Context> {
    pub(crate) fn push(&mut self, subscriber: Arc<dyn ErasedSubscriber<Context>>) {
        self.subscribers.push(subscriber);
    }

    /// Whether any subscriber calls another system.
    pub(crate) fn makes_calls(&self) -> bool {
        self.iter().any(|subscriber| subscriber.kind().makes_requests())
    }

    /// How many subscribers compete for connections. In Rust, those of one event take turns on one worker, and count as one.
    pub(crate) fn competitors(&self) -> usize {
        let in_rust = self.iter().filter(|subscriber| subscriber.kind().is_transaction_in_rust());
        let events = BTreeSet::from_iter(in_rust.map(|subscriber| subscriber.event_type().qualified_name()));
        let is_other = |kind: &HandlerKind| {
            kind.is_transaction_of_library() || matches!(kind, HandlerKind::Call | HandlerKind::LibraryCall)
        };
        events.len() + self.iter().map(|subscriber| subscriber.kind()).filter(is_other).count()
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
            if subscriber.kind() == HandlerKind::Webhook(Mode::Claim) {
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
