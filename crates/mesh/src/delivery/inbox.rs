//! The store interface of deliveries. The delivery logic is the same for a database and for a bucket.

use std::fmt::Debug;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use envelope::DecodeError;
use protocol::subscriber::Pause;
use tracing::Span;
use uuid::Uuid;

use super::content::Content;
use super::dead_letter::DeadLetter;
use super::registry::Prepared;
use super::verdict::Outage;
use super::{Attempts, ErasedSubscriber, Incoming, Next, OrderSetting, ReadPosition, Setback, Verdict, Waiting};
use crate::handler::failure::Failure;
use crate::handler::rate::Rate;
use crate::handler::tx::{FoundRows, Tx};

/// The store of a service's deliveries: claims, attempts and dead letters. Clones share it.
///
/// A delivery is one event for one subscriber. No method may be cancelled half-way.
pub(crate) trait Inbox: Clone + Debug + Send + Sync + 'static {
    /// The context passed to handlers.
    type Context: Send + 'static;

    /// The store's reference to a dead letter that is being redriven.
    type Letter: Copy + Debug + Send + Sync + 'static;

    /// Returns the number of the attempt that begins. Records it first if an earlier one failed or may have run.
    fn begin(
        &self,
        next: Next,
        event_id: Uuid,
        subscriber: &'static str,
    ) -> impl Future<Output = Result<Begun, Outage>> + Send;

    /// Whether the delivery is already settled or dead-lettered.
    fn is_concluded(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
    ) -> impl Future<Output = Result<bool, Outage>> + Send;

    /// The digest of the event that was delivered under this id, if known.
    fn content(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
    ) -> impl Future<Output = Result<Option<Content>, Outage>> + Send;

    /// The delivery's recorded attempts; zero once it is concluded.
    fn attempts(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
    ) -> impl Future<Output = Result<Attempts, Outage>> + Send;

    /// Records that `attempt` failed, and why. Only the last attempt keeps its stack.
    fn record_failure(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
        attempt: u32,
        error: &str,
        stack: Option<&str>,
    ) -> impl Future<Output = Result<(), Outage>> + Send;

    /// Records that `attempt` is the last one, before it begins.
    fn note_last(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
        attempt: u32,
        why: &str,
    ) -> impl Future<Output = Result<(), Outage>> + Send;

    /// Reads the rows that a handler is about to find, if the service records any for this event.
    fn find_rows(&self, _: &Incoming) -> impl Future<Output = Option<FoundRows>> + Send {
        std::future::ready(None)
    }

    /// Records those rows for a delivery whose own transaction has not.
    fn store_rows(&self, _event_id: Uuid, _subscriber: &'static str, _: FoundRows) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Stores a delivery as a dead letter. Returns false if it is already settled or dead-lettered.
    fn dead_letter(&self, letter: &DeadLetter<'_>) -> impl Future<Output = Result<bool, Outage>> + Send;

    /// Has a parked delivery handle this version of its event, in place of one that the subscriber does not read. If that was all
    /// that it waited for, it runs by itself.
    fn replace_unread(&self, subscriber: &str, readable: &Incoming) -> impl Future<Output = Result<(), Outage>> + Send;

    /// Claims the delivery, runs the handler, settles the delivery.
    fn run(
        self,
        execution: Execution<Self::Letter>,
        handler: Box<dyn Prepared<Self::Context>>,
    ) -> impl Future<Output = ExecutionEnd> + Send;

    /// Whether failed deliveries are parked at shutdown instead of being returned to the broker.
    const PARKS_AT_SHUTDOWN: bool = false;

    /// Whether several deliveries can be settled by one commit.
    const SHARES: bool = false;

    /// Runs several first attempts with one commit. Returns `None` for each that must run alone, which is not a failure.
    fn run_batch(
        self,
        units: Vec<Unit<Self::Context>>,
    ) -> impl Future<Output = Result<Vec<Option<Verdict>>, BatchError>> + Send {
        std::future::ready(Ok(vec![None; units.len()]))
    }

    /// Parks several first deliveries with one commit. Returns `None` for each that must be delivered alone.
    fn park_batch(
        self,
        units: Vec<(Unit<Self::Context>, Setback)>,
    ) -> impl Future<Output = Result<Vec<Option<Verdict>>, Outage>> + Send {
        std::future::ready(Ok(vec![None; units.len()]))
    }

    /// Whether the store can [queue](super::queue) a backlog.
    const QUEUES: bool = false;

    /// Parks all of the deliveries with one commit. Returns false for each that was already settled or dead-lettered.
    fn queue(self, _: Vec<Waiting>) -> impl Future<Output = Result<Vec<bool>, Outage>> + Send {
        std::future::ready(Err(Outage("this store cannot queue a backlog".to_owned())))
    }

    /// Enforces the setting for this build's subscribers, for as long as the future is polled. Only a store that
    /// [queues](Self::QUEUES) can.
    fn keep_key_order(&self, _subscribers: &[&'static str], _: &OrderSetting) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// The subscriber's pause, if it has one. An operator's comes before that of a rebuild.
    fn pause(&self, subscriber: &str) -> impl Future<Output = Result<Option<Pause>, Outage>> + Send;

    /// Whether [`Inbox::run`] itself postpones a delivery from the broker if this subscriber is paused, which saves a round trip.
    fn checks_pause(&self, _subscriber: &str) -> bool {
        false
    }

    /// Reserves the next start under the rate limit `name` if it is due `within` this time, and returns the wait for it.
    fn reserve_start(
        &self,
        name: &str,
        rate: Rate,
        within: Duration,
    ) -> impl Future<Output = Result<Option<Duration>, Outage>> + Send;

    /// For how long the delivery may still make its call, which gives up `limit` after its first attempt. It is zero once the call
    /// has a result, and `None` if no limit is running.
    fn call_time_left(
        &self,
        _event_id: Uuid,
        _subscriber: &str,
        _limit: Duration,
    ) -> impl Future<Output = Result<Option<Duration>, Outage>> + Send {
        async { Ok(None) }
    }

    /// How far the service has settled the stream, if that was ever stored.
    fn read_position(&self) -> impl Future<Output = Result<Option<ReadPosition>, Outage>> + Send;

    /// Stores the position, unless a later one is stored.
    fn store_read_position(&self, position: ReadPosition) -> impl Future<Output = Result<(), Outage>> + Send;

    /// The sequence at which a stream that starts at `first` would start if nothing had been erased from it.
    fn unexpired_from(&self, first: u64) -> impl Future<Output = Result<u64, Outage>> + Send;

    /// Checks that the store is available.
    fn probe(&self) -> impl Future<Output = Result<(), Outage>> + Send;
}

/// The result of [`Inbox::begin`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begun {
    /// The number of this attempt, starting at 1.
    Attempt(u32),
    /// Another process may be executing the handler for this delivery.
    Elsewhere,
}

/// How an execution ended.
#[derive(Debug)]
pub(crate) enum ExecutionEnd {
    /// Committed, or found settled.
    Settled(Verdict),
    /// An earlier event of the same key blocks the delivery.
    Behind(Uuid),
    /// This earlier event of the same key is [queued](super::queue), so the delivery has to join the queue.
    Queued(Uuid),
    /// Another execution is, or may be, in progress.
    Elsewhere,
    /// A dependency is unavailable, which is not the message's fault.
    Outage(String),
    /// The subscriber cannot decode the message.
    Undecodable(DecodeError),
    /// The handler failed.
    Failed(Failure),
}

/// The input of one execution.
#[derive(Debug)]
pub(crate) struct Execution<Letter> {
    /// The subscriber.
    pub(crate) name: &'static str,
    pub(crate) incoming: Arc<Incoming>,
    /// The number of this attempt, starting at 1.
    pub(crate) attempt: u32,
    /// The dead letter from which the delivery is redriven, if any.
    pub(crate) letter: Option<Letter>,
}

/// One delivery of a batch: a subscriber and a message.
pub(crate) struct Unit<Context = Tx> {
    pub(crate) subscriber: Arc<dyn ErasedSubscriber<Context>>,
    pub(crate) incoming: Arc<Incoming>,
    /// The span in which the handler runs.
    pub(crate) span: Span,
}

impl<Context> Clone for Unit<Context> {
    fn clone(&self) -> Self {
        Self { subscriber: Arc::clone(&self.subscriber), incoming: Arc::clone(&self.incoming), span: self.span.clone() }
    }
}

/// Why a batch was rolled back.
#[derive(Debug)]
pub(crate) enum BatchError {
    /// The store cannot be reached.
    Outage(String),
    /// Anything else. Its deliveries run alone, which shows the one at fault.
    Failed(String),
}
