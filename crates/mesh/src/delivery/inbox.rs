//! What deliveries need of a service's memory. The decisions are the same whether that is a database or a bucket.

use std::fmt::Debug;
use std::future::Future;
use std::sync::Arc;

use envelope::DecodeError;
use tracing::Span;
use uuid::Uuid;

use super::content::Content;
use super::dead_letter::DeadLetter;
use super::registry::Prepared;
use super::verdict::Outage;
use super::{Attempts, ErasedSubscriber, Incoming, Next, Verdict};
use crate::handler::failure::Failure;
use crate::handler::tx::Tx;

/// Where a service remembers its deliveries: claims, attempts, dead letters. Clones share it.
///
/// Everything here is about one delivery, which is a fact and a subscriber. No method may be cancelled half-way.
pub(crate) trait Inbox: Clone + Debug + Send + Sync + 'static {
    /// What a handler works in.
    type Context: Send + 'static;

    /// What the store needs to know about a dead letter while its handler runs again.
    type Letter: Copy + Debug + Send + Sync + 'static;

    /// Which execution begins; written down first when an earlier one failed or may have happened.
    fn begin(
        &self,
        next: Next,
        event_id: Uuid,
        subscriber: &'static str,
    ) -> impl Future<Output = Result<Begun, Outage>> + Send;

    /// Whether the delivery needs nothing any more: it was settled, or is kept as a dead letter.
    fn is_concluded(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
    ) -> impl Future<Output = Result<bool, Outage>> + Send;

    /// What was delivered under the id, if that is known.
    fn content(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
    ) -> impl Future<Output = Result<Option<Content>, Outage>> + Send;

    /// What is written down of its executions; nothing once it is concluded.
    fn attempts(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
    ) -> impl Future<Output = Result<Attempts, Outage>> + Send;

    /// Writes down that execution number `attempt` failed, and why.
    fn record_failure(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
        attempt: u32,
        error: &str,
    ) -> impl Future<Output = Result<(), Outage>> + Send;

    /// Writes down that execution number `attempt` is the last, before it begins.
    fn note_last(
        &self,
        event_id: Uuid,
        subscriber: &'static str,
        attempt: u32,
        why: &str,
    ) -> impl Future<Output = Result<(), Outage>> + Send;

    /// Keeps a delivery as a dead letter. False when it was settled or kept before.
    fn keep(&self, letter: &DeadLetter<'_>) -> impl Future<Output = Result<bool, Outage>> + Send;

    /// Claims the delivery, runs the handler, settles the delivery.
    fn run(
        self,
        execution: Execution<Self::Letter>,
        handler: Box<dyn Prepared<Self::Context>>,
    ) -> impl Future<Output = Ended> + Send;

    /// Whether what has failed is kept when the process stops, and does not go back to the broker.
    const KEEPS_AT_STOP: bool = false;

    /// Whether several deliveries can be settled by one commit.
    const SHARES: bool = false;

    /// Runs many first executions with one commit. None for each that has to run alone, which tells nothing about it.
    fn run_together(
        self,
        units: Vec<Unit<Self::Context>>,
    ) -> impl Future<Output = Result<Vec<Option<Verdict>>, BatchError>> + Send {
        std::future::ready(Ok(vec![None; units.len()]))
    }

    /// Whether it answers.
    fn probe(&self) -> impl Future<Output = Result<(), Outage>> + Send;
}

/// What precedes an execution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Begun {
    /// It is this one: 1 is the first.
    Attempt(u32),
    /// Another process may be executing the handler for this delivery.
    Elsewhere,
}

/// How an execution ended.
#[derive(Debug)]
pub(crate) enum Ended {
    /// Committed, or found settled.
    Settled(Verdict),
    /// An earlier fact of the key is in the way.
    Behind(Uuid),
    /// Somebody else has it in work, or may have.
    Elsewhere,
    /// Something that is needed went away; nothing can be said about the message.
    Outage(String),
    /// The message is none that the subscriber can read.
    Undecodable(DecodeError),
    /// The handler did not settle it.
    Failed(Failure),
}

/// What one execution is about.
#[derive(Debug)]
pub(crate) struct Execution<Letter> {
    /// The subscriber.
    pub(crate) name: &'static str,
    pub(crate) incoming: Arc<Incoming>,
    /// Which execution of this delivery it is: 1 is the first.
    pub(crate) attempt: u32,
    /// The delivery did not arrive just now: it was kept as this dead letter.
    pub(crate) letter: Option<Letter>,
}

/// One subscriber and one message that it hears.
pub(crate) struct Unit<Context = Tx> {
    pub(crate) subscriber: Arc<dyn ErasedSubscriber<Context>>,
    pub(crate) incoming: Arc<Incoming>,
    /// What the handler runs in.
    pub(crate) span: Span,
}

/// Why a batch was rolled back.
#[derive(Debug)]
pub(crate) enum BatchError {
    /// The store cannot be reached.
    Outage(String),
    /// Anything else. Its deliveries run alone, which shows the one at fault.
    Failed(String),
}
