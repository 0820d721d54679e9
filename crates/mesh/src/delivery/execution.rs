//! Runs one execution of a handler, in a task that nothing cancels.

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::{JoinError, JoinHandle};

use super::{Delivery, ErasedSubscriber, Execution, ExecutionEnd, Inbox, Incoming, Verdict};
use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::panics;
use crate::base::patience::HandlerTimeout;
use crate::base::uncounted::Uncounted;
use crate::handler::failure::{Failure, Postponed};
use crate::handler::kind::{HandlerKind, Mode};
use crate::postgres::errors::{database_error, has_yielded};
use crate::sidecar::handler::saga::StateChanged;

/// The number of tries after a conflict over the same rows, before the attempt counts as failed.
const CONFLICT_TRIES: u32 = 5;

/// The number of tries when PostgreSQL rolls the handler back in favour of another transaction. The handler is not at fault, so the
/// delivery is then parked for a moment, and uses no attempt.
const YIELDED_TRIES: u32 = 20;

/// Delays between those tries.
const CONFLICT_BACKOFF: Backoff = Backoff { first: Duration::from_millis(5), longest: Duration::from_millis(80) };

/// Executes the handler, and reruns it from a fresh read after a conflict with another transaction.
pub(super) async fn execute<I: Inbox>(
    delivery: &Delivery<I>,
    subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
    incoming: &Arc<Incoming>,
    attempt: u32,
    letter: Option<I::Letter>,
) -> ExecutionEnd {
    let mut tries = 0;
    loop {
        let found = delivery.inbox.find_rows(incoming).await;
        let ended = match incoming.batch_failures.take(subscriber.name()) {
            Some(failure) => ExecutionEnd::Failed(failure),
            None => guarded(delivery, subscriber, incoming, attempt, letter).await,
        };
        if let ExecutionEnd::Failed(failure) = &ended
            && let Some(input) = failure.quoted_input()
        {
            incoming.note_quoted(input);
        }
        // A failure rolls the handler's own record of its rows back, and a program without a library makes none.
        let is_unrecorded = match ended {
            ExecutionEnd::Failed(_) => true,
            ExecutionEnd::Settled(Verdict::Handled) => subscriber.kind() == HandlerKind::Webhook(Mode::Claim),
            _ => false,
        };
        if let Some(found) = found.filter(|_| is_unrecorded) {
            delivery.inbox.store_rows(incoming.id(), subscriber.name(), found).await;
        }
        tries += 1;
        let ExecutionEnd::Failed(failure) = &ended else { return ended };
        let is_retried = match failure {
            _ if database_error(failure.error()).is_some_and(has_yielded) => {
                if tries >= YIELDED_TRIES {
                    return ExecutionEnd::Failed(Failure::retry_after(CONFLICT_BACKOFF.longest, failure));
                }
                true
            }
            Failure::Conflict(error) => tries < CONFLICT_TRIES || error.is::<StateChanged>(),
            _ => false,
        };
        if !is_retried {
            return match ended {
                ExecutionEnd::Failed(Failure::Conflict(error)) if error.is::<Postponed>() => {
                    ExecutionEnd::Failed(Failure::Retry(error))
                }
                ended => ended,
            };
        }
        tokio::time::sleep(jittered(CONFLICT_BACKOFF.delay(tries), &*delivery.context.clock)).await;
    }
}

/// Runs the handler in its own task, which contains a panic. A handler that times out loses its slot, but is not interrupted
/// inside its transaction. If it still commits, the redelivery is a duplicate.
async fn guarded<I: Inbox>(
    delivery: &Delivery<I>,
    subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
    incoming: &Arc<Incoming>,
    attempt: u32,
    letter: Option<I::Letter>,
) -> ExecutionEnd {
    let timeout = subscriber.policy().timeout;
    let execution = Execution { name: subscriber.name(), incoming: Arc::clone(incoming), attempt, letter };
    let running = delivery.running.enter(incoming.id(), subscriber.name());
    let name = subscriber.name();
    let holds_connection = subscriber.kind().is_transaction_in_rust();
    let overdue = Arc::new(OnceLock::new());
    let kept_by_task = (running, Arc::clone(&overdue));
    let inbox = delivery.inbox.clone();
    let subscriber = Arc::clone(subscriber);
    let work = Box::pin(async move {
        let _kept = kept_by_task;
        // Decode inside the task: it runs the contract's own code, which may panic too.
        match subscriber.prepare(&execution.incoming, attempt) {
            Ok(prepared) => inbox.run(execution, prepared).await,
            Err(error) => ExecutionEnd::Undecodable(error),
        }
    });
    let ended = isolated("the handler", timeout, work).await;
    if holds_connection && delivery.is_running(incoming, name) {
        // It has timed out, and has its connection until its task ends.
        overdue.get_or_init(|| delivery.context.connections.occupy(name));
    }
    ended
}

/// Runs a transaction in its own task, so that a panic is contained and the timeout does not cancel it.
///
/// `work` is boxed, because every future around it would grow with it, until an unoptimised build overflows its stack.
pub(crate) async fn isolated(what: &str, timeout: Duration, work: BoxFuture<'static, ExecutionEnd>) -> ExecutionEnd {
    let limit = HandlerTimeout::new(timeout);
    let uncounted = Uncounted::default();
    let work = uncounted.attach(limit.attach(panics::reported(work)));
    let mut task = tokio::spawn(tracing::Instrument::in_current_span(work));
    let ended = match limit.wait_for(&mut task).await {
        None => uncounted.make_up(&mut task).await,
        ended => ended,
    };
    match ended {
        Some(Ok(ended)) => ended,
        Some(Err(error)) => ExecutionEnd::Failed(Failure::Retry(panicked(error))),
        None => {
            abort_late(task);
            ExecutionEnd::Failed(Failure::Retry(anyhow::anyhow!("{what} took longer than {timeout:?}")))
        }
    }
}

/// How long a timed-out execution may keep running.
const GRACE: Duration = Duration::from_secs(60);

/// Aborts a handler that never returns, to free its connection. After the grace period its `BEGIN` has long completed, and the
/// server has ended a session that is idle in its transaction. Dropping the transaction rolls it back.
pub(crate) fn abort_late<T: Send + 'static>(task: JoinHandle<T>) {
    tokio::spawn(async move {
        tokio::time::sleep(GRACE).await;
        task.abort();
    });
}

fn panicked(error: JoinError) -> anyhow::Error {
    let Ok(panic) = error.try_into_panic() else { return anyhow::anyhow!("the handler's task was cancelled") };
    panic_error(&*panic)
}

pub(crate) fn panic_error(panic: &(dyn Any + Send)) -> anyhow::Error {
    let text = panic.downcast_ref::<&str>().copied().map(str::to_owned);
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    anyhow::anyhow!("the handler panicked: {}", text.as_deref().unwrap_or("no message"))
}
