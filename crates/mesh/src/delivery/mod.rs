//! Delivers one message to one subscriber and returns a verdict. No NATS types are used here: the consumer translates verdicts
//! to acknowledgements, and tests pass their own messages.

mod absent;
pub(crate) mod attempts;
pub(crate) mod batch;
pub(crate) mod calling;
pub(crate) mod content;
pub(crate) mod dead_letter;
mod duplicates;
pub(crate) mod execution;
pub(crate) mod give_up;
mod held;
mod inbox;
mod incoming;
mod lists;
mod order;
pub(crate) mod pacing;
mod permits;
mod poison;
pub(crate) mod queue;
mod read_position;
pub(crate) mod registry;
pub(crate) mod reporting;
mod running;
mod setback;
mod setting;
mod unscoped;
mod verdict;
pub(crate) mod versions;
mod waiting;

use std::sync::Arc;
use std::time::Duration;

use envelope::{DecodeError, HOPS_MAX, Metadata};
use tokio_util::sync::CancellationToken;

use crate::base::clock::jittered;
use crate::base::context::ServiceContext;
use crate::base::errors::describe;
use crate::handler::failure::{Failure, stack_of, text_of};
use crate::handler::kind::HandlerKind;
use crate::nats::stream::Stream;
use dead_letter::DeadLetter;
use execution::execute;
use order::KeyOrder;
use pacing::{Pacing, Source};
use poison::{Admission, Suspects};
use running::{Executions, RUNNING_DELAY};

pub(crate) use attempts::{Attempts, Next};
pub(crate) use held::{HeldMessages, WAIT_MAX};
pub(crate) use inbox::{BatchError, Begun, Execution, ExecutionEnd, Inbox, Unit};
pub(crate) use incoming::Incoming;
pub(crate) use read_position::ReadPosition;
pub(crate) use registry::{ErasedSubscriber, Prepared, Registry, Runs};
pub(crate) use setback::{QUEUED, Setback};
pub(crate) use setting::{DeclaredOrder, OrderSetting};
pub(crate) use verdict::Outage;
pub use verdict::{DeadReason, ParkReason, Retry, RetryCause, Verdict};
pub(crate) use waiting::Waiting;

/// The retry delay after an outage. The consumer probes the dependency before it continues.
const OUTAGE_DELAY: Duration = Duration::from_secs(1);

/// The verdict of one delivery and the number of its attempt, which is 0 if none began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AttemptVerdict {
    pub(crate) verdict: Verdict,
    pub(crate) attempt: u32,
}

/// Runs deliveries against the service's inbox.
#[derive(Debug, Clone)]
pub(crate) struct Delivery<I> {
    pub(crate) inbox: I,
    pub(crate) context: Arc<ServiceContext>,
    /// How long a version that this build does not know may wait for a deployment before it is parked.
    newer_version_wait: Duration,
    /// Where the other [versions] of an event are looked for. Tests and replays have no stream.
    stream: Option<Arc<Stream>>,
    pub(crate) running: Executions,
    soft: CancellationToken,
    /// Deliveries that are suspected of crashing the process.
    pub(crate) suspects: Suspects,
    /// The number of messages that wait in this process for a retry.
    pub(crate) held: HeldMessages,
    /// The sequence numbers that this process has settled, for detecting gaps.
    pub(crate) order: KeyOrder,
    pub(crate) pacing: Pacing,
    pub(crate) order_setting: OrderSetting,
}

impl<I: Inbox> Delivery<I> {
    pub(crate) fn new(inbox: I, context: Arc<ServiceContext>, newer_version_wait: Duration) -> Self {
        let running = Executions::default();
        let suspects = Suspects::default();
        let held = HeldMessages::default();
        let order = KeyOrder::default();
        let soft = CancellationToken::new();
        let pacing = Pacing::default();
        let order_setting = OrderSetting::default();
        Self {
            inbox,
            context,
            newer_version_wait,
            stream: None,
            running,
            soft,
            suspects,
            held,
            order,
            pacing,
            order_setting,
        }
    }

    /// Delivers one message to one subscriber.
    ///
    /// Never cancelled half-way: the transaction runs in its own task. The guarantees depend on the order of the steps. The
    /// attempt is counted before the message is decoded; the claim, the handler and its events are one commit; and only a
    /// settled verdict may be acknowledged.
    pub(crate) async fn deliver(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Arc<Incoming>,
        next: &mut Next,
    ) -> AttemptVerdict {
        let not_begun = |verdict| AttemptVerdict { verdict, attempt: 0 };
        let recorded = match self.as_recorded(subscriber.name(), incoming).await {
            Ok(recorded) => recorded,
            Err(error) => return not_begun(self.unavailable(&error)),
        };
        let incoming = recorded.as_ref().unwrap_or(incoming);
        if subscriber.kind() == HandlerKind::Absent {
            return not_begun(self.dead_letter(subscriber.name(), incoming, 0, &absent::outcome()).await);
        }
        if self.is_running(incoming, subscriber.name()) {
            // A second execution would occupy another connection while it waits for the first one's claim.
            return not_begun(self.running_already());
        }
        let incoming = &match self.choose_version(&**subscriber, incoming).await {
            Ok(incoming) => incoming,
            Err(verdict) => return not_begun(verdict),
        };
        // Take the permit before counting the attempt, so that a crash costs queued deliveries no attempt.
        let retried = (*next != Next::First).then_some(&**incoming);
        let Some(_permit) = self.permit(&**subscriber, retried).await else {
            return not_begun(self.running_already());
        };
        let past = match self.past(subscriber.name(), incoming, *next).await {
            Ok(past) => past,
            Err(error) => return not_begun(self.unavailable(&error)),
        };
        let Some(turn) = self.suspects.turn(past, subscriber.policy().attempts_max) else {
            return not_begun(self.running_already());
        };
        let attempt = match self.inbox.begin(*next, incoming.id(), subscriber.name()).await {
            Ok(Begun::Attempt(attempt)) => attempt,
            Ok(Begun::Elsewhere) => return not_begun(self.running_already()),
            Err(error) => return not_begun(self.unavailable(&error)),
        };
        // An attempt that was counted and then met an outage has already been admitted.
        let admission = match *next {
            Next::Counted(_) => Ok(Admission::Admitted(turn)),
            _ => self.admit(subscriber, incoming, attempt, past, turn).await,
        };
        let verdict = match admission {
            Ok(Admission::Admitted(_turn)) => self.attempt(subscriber, incoming, attempt).await,
            Ok(Admission::Spent) => self.spent(subscriber.name(), incoming, attempt - 1).await,
            Err(error) => return not_begun(self.unavailable(&error)),
        };
        *next = match &verdict {
            Verdict::Retry(Retry { cause: RetryCause::Failure, .. }) => Next::Failed(attempt),
            Verdict::Retry(Retry { cause: RetryCause::Running, .. }) => Next::Count,
            _ => Next::again(attempt),
        };
        AttemptVerdict { verdict, attempt }
    }

    /// Parks a delivery whose `attempt` failed here, because the process stops before the retry. The broker would let later
    /// events of the key overtake it, whereas a parked delivery blocks them on every replica. Returns false if the message must
    /// go back to the broker anyway.
    pub(crate) async fn leave(&self, subscriber: &'static str, incoming: &Incoming, attempt: u32) -> bool {
        I::PARKS_AT_SHUTDOWN
            && self.park(subscriber, incoming, attempt, "the process stopped before the next try").await
    }

    /// Parks a delivery for an automatic retry, which holds back its key as its lane would. Returns false if that cannot be
    /// stored.
    pub(crate) async fn park(&self, subscriber: &'static str, incoming: &Incoming, attempt: u32, why: &str) -> bool {
        let outcome = Setback::Displaced(Duration::ZERO, why.to_owned());
        let Ok(recorded) = self.as_recorded(subscriber, incoming).await else { return false };
        self.dead_letter(subscriber, recorded.as_deref().unwrap_or(incoming), attempt, &outcome).await.is_settled()
    }

    /// Runs the handler for a dead letter. The caller has counted the attempt, and stores the outcome if it does not settle.
    pub(crate) async fn redeliver(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Arc<Incoming>,
        attempt: u32,
        letter: I::Letter,
    ) -> ExecutionEnd {
        if self.is_running(incoming, subscriber.name()) {
            return ExecutionEnd::Elsewhere;
        }
        let readable = match self.readable_version(&**subscriber, incoming).await {
            Ok(readable) => readable.map(Arc::new),
            Err(Outage(why)) => return ExecutionEnd::Outage(why),
        };
        let incoming = readable.as_ref().unwrap_or(incoming);
        if let Err(ended) = self.pace(&**subscriber, incoming, Source::Parked).await {
            return ended;
        }
        let Some(_permit) = self.permit_of_letter(&**subscriber, incoming).await else {
            return ExecutionEnd::Elsewhere;
        };
        execute(self, subscriber, incoming, attempt, Some(letter)).await
    }

    async fn attempt(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Arc<Incoming>,
        attempt: u32,
    ) -> Verdict {
        let metadata = match incoming.metadata() {
            Ok(metadata) if metadata.hops > HOPS_MAX => {
                let detail = format!("{} reactions from its root", metadata.hops);
                return self
                    .dead_letter(subscriber.name(), incoming, attempt, &Setback::Parked(ParkReason::Loop, detail))
                    .await;
            }
            Ok(metadata) => metadata,
            Err(error) => return self.undecodable(subscriber, incoming, attempt, error).await,
        };
        let ended = match self.pace(&**subscriber, incoming, Source::Broker).await {
            Ok(()) => execute(self, subscriber, incoming, attempt, None).await,
            Err(ended) => ended,
        };
        self.conclude(subscriber, incoming, metadata, attempt, ended).await
    }

    async fn undecodable(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Incoming,
        attempt: u32,
        error: &DecodeError,
    ) -> Verdict {
        let outcome = Setback::Parked(ParkReason::Undecodable(error.reason()), describe(error));
        self.dead_letter(subscriber.name(), incoming, attempt, &outcome).await
    }

    async fn conclude(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Incoming,
        metadata: &Metadata,
        attempt: u32,
        ended: ExecutionEnd,
    ) -> Verdict {
        let name = subscriber.name();
        match ended {
            ExecutionEnd::Settled(verdict) => verdict,
            ExecutionEnd::Behind(event) => {
                let detail = format!("{event} of the same key is kept as a dead letter");
                self.postpone(&**subscriber, incoming, attempt, &Setback::Parked(ParkReason::Behind(event), detail))
                    .await
            }
            ExecutionEnd::Queued(_) if self.order_setting.excludes(name) => {
                let outcome = Setback::Postponed(Duration::ZERO, QUEUED.to_owned());
                self.postpone(&**subscriber, incoming, attempt, &outcome).await
            }
            ExecutionEnd::Queued(_) => self.postpone(&**subscriber, incoming, attempt, &Setback::Queued).await,
            ExecutionEnd::Undecodable(error) => self.undecodable(subscriber, incoming, attempt, &error).await,
            ExecutionEnd::Elsewhere => self.running_already(),
            ExecutionEnd::Outage(why) => self.unavailable(&incoming.for_log(&why)),
            ExecutionEnd::Failed(Failure::Outage(error)) => self.unavailable(&incoming.for_log(&text_of(&error))),
            ExecutionEnd::Failed(Failure::Reject(error)) => self.rejected(name, incoming, attempt, &error).await,
            ExecutionEnd::Failed(failure) => {
                let error = failure.to_string();
                if let Some(delay) = failure.requested_delay() {
                    return self.postpone(&**subscriber, incoming, attempt, &Setback::Postponed(delay, error)).await;
                }
                let logged = incoming.for_log(&error);
                tracing::warn!(subscriber = name, event = %metadata.id, attempt, error = %logged, "the handler failed");
                self.failed(subscriber, incoming, attempt, &error, stack_of(failure.error())).await
            }
        }
    }

    async fn rejected(&self, name: &'static str, incoming: &Incoming, attempt: u32, error: &anyhow::Error) -> Verdict {
        // A stack is stored with its attempt, and the dead letter takes the attempts over.
        if let Some(stack) = stack_of(error) {
            let detail = text_of(error);
            if let Err(outage) = self.inbox.record_failure(incoming.id(), name, attempt, &detail, Some(stack)).await {
                return self.unavailable(&outage);
            }
        }
        self.dead_letter(name, incoming, attempt, &Setback::of_rejection(error)).await
    }

    async fn failed(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Incoming,
        attempt: u32,
        error: &str,
        stack: Option<&str>,
    ) -> Verdict {
        let policy = subscriber.policy();
        let written = self.inbox.record_failure(incoming.id(), subscriber.name(), attempt, error, stack).await;
        if let Err(error) = written {
            return self.unavailable(&error);
        }
        let wait = policy.backoff.delay(attempt);
        let after = jittered(wait, &*self.context.clock);
        let is_last = attempt >= policy.attempts_max;
        let has_opted_out = self.order_setting.excludes(subscriber.name());
        if is_last || has_opted_out || !self.held.have_room(wait) {
            // Without a transaction, wait for a timed-out handler to end: it may still settle the delivery.
            if !I::SHARES && !self.until_ended(incoming, subscriber.name()).await {
                return self.running_already();
            }
            let outcome = if is_last {
                Setback::Dead(DeadReason::AttemptsExhausted, error.to_owned())
            } else if has_opted_out || wait > WAIT_MAX || subscriber.is_rate_limited() {
                Setback::Parked(ParkReason::Retrying(after), error.to_owned())
            } else {
                Setback::Displaced(after, error.to_owned())
            };
            return self.store(subscriber.name(), subscriber.tenant(incoming), incoming, attempt, &outcome).await;
        }
        reporting::retrying(&self.context, subscriber.name(), incoming, (attempt, policy.attempts_max), after, error);
        Verdict::Retry(Retry { after, cause: RetryCause::Failure })
    }

    /// Parks a delivery whose `attempt` has not used the handler, or was put off by it, and so does not count.
    async fn postpone(
        &self,
        subscriber: &dyn ErasedSubscriber<I::Context>,
        incoming: &Incoming,
        attempt: u32,
        outcome: &Setback,
    ) -> Verdict {
        self.store(subscriber.name(), subscriber.tenant(incoming), incoming, attempt.saturating_sub(1), outcome).await
    }

    /// Parks or dead-letters a delivery. If that cannot be stored, the message stays with the broker.
    async fn dead_letter(
        &self,
        subscriber: &'static str,
        incoming: &Incoming,
        attempt: u32,
        outcome: &Setback,
    ) -> Verdict {
        self.store(subscriber, None, incoming, attempt, outcome).await
    }

    async fn store(
        &self,
        subscriber: &'static str,
        tenant: Option<i64>,
        incoming: &Incoming,
        attempt: u32,
        outcome: &Setback,
    ) -> Verdict {
        let event_type = incoming.event_type_text();
        let letter =
            DeadLetter { tenant, ..outcome.letter(subscriber, incoming, &event_type, attempt, self.context.build) };
        match self.inbox.dead_letter(&letter).await {
            Ok(false) => Verdict::Duplicate,
            Ok(true) if matches!(outcome, Setback::Postponed(..) | Setback::Queued) => outcome.verdict(),
            Ok(true) => {
                reporting::kept(&self.context, &letter, incoming);
                outcome.verdict()
            }
            Err(error) => self.unavailable(&error),
        }
    }

    /// Parks a message that cannot be routed to a subscriber because its subject cannot be parsed.
    pub(crate) async fn park_unroutable(&self, incoming: &Incoming, detail: String) -> Verdict {
        let outcome = Setback::Parked(ParkReason::Undecodable("unroutable"), detail);
        self.dead_letter("-", incoming, 1, &outcome).await
    }

    pub(crate) fn unavailable(&self, why: &dyn std::fmt::Display) -> Verdict {
        tracing::warn!(%why, "a dependency of the delivery is unavailable");
        let after = jittered(OUTAGE_DELAY, &*self.context.clock);
        Verdict::Retry(Retry { after, cause: RetryCause::Outage })
    }
}

impl<I: Inbox> Delivery<I> {
    /// Makes waits end when `soft` is cancelled.
    pub(crate) fn until(self, soft: &CancellationToken) -> Self {
        Self { soft: soft.clone(), ..self }
    }

    /// Lets deliveries look in the stream for another version of their event.
    pub(crate) fn with_stream(self, stream: Stream) -> Self {
        Self { stream: Some(Arc::new(stream)), ..self }
    }

    /// Whether an execution of the delivery has begun in this process and not ended.
    pub(crate) fn is_running(&self, incoming: &Incoming, subscriber: &'static str) -> bool {
        self.running.contains(incoming.id(), subscriber)
    }

    /// The verdict of a delivery that is blocked by another execution.
    pub(super) fn running_already(&self) -> Verdict {
        let after = jittered(RUNNING_DELAY, &*self.context.clock);
        Verdict::Retry(Retry { after, cause: RetryCause::Running })
    }

    /// Waits until no execution of the delivery runs in this process; a timed-out one continues for up to a minute. Returns
    /// false if the process stops first.
    pub(crate) async fn until_ended(&self, incoming: &Incoming, subscriber: &'static str) -> bool {
        self.soft.run_until_cancelled(self.running.ended(incoming.id(), subscriber)).await.is_some()
    }
}
