//! Delivers messages to their unsettled subscribers, and combines the verdicts into one action per message.

use std::sync::Arc;
use std::time::Duration;

use tracing::Instrument;

use super::message::Pending;
use crate::base::telemetry::{conventions, trace};
use crate::base::{failpoints, metrics};
use crate::delivery::Unit;
use crate::delivery::{AttemptVerdict, Delivery, Inbox, Incoming, Retry, RetryCause, Verdict};

/// The consumer's next action for a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    /// Every subscriber has settled it.
    Acknowledge,
    /// At least one subscriber has not settled it: retry after this delay.
    Again(Duration),
    /// A dependency is unavailable: retry as soon as it is back.
    Outage,
    /// Retry immediately, in a transaction of its own.
    Alone,
}

/// Delivers the message to its unsettled subscribers, except those that call another system.
pub(super) async fn work<I: Inbox>(delivery: &Delivery<I>, pending: &mut Pending<I::Context>) -> Answer {
    failpoints::hit("consume.after_receive");
    if !pending.has_subscribers {
        return settle_unsubscribed(delivery, &pending.incoming).await;
    }
    work_on(delivery, pending, false, Answer::Acknowledge).await
}

/// Delivers the message to its unsettled subscribers that call another system. `answer` is the result of the other subscribers.
pub(super) async fn work_calls<I: Inbox>(
    delivery: &Delivery<I>,
    pending: &mut Pending<I::Context>,
    answer: Answer,
) -> Answer {
    failpoints::hit("consume.after_receive");
    work_on(delivery, pending, true, answer).await
}

/// Runs either the calling or the other subscribers. Those that settle the message are removed from `pending`.
async fn work_on<I: Inbox>(
    delivery: &Delivery<I>,
    pending: &mut Pending<I::Context>,
    calls: bool,
    mut answer: Answer,
) -> Answer {
    let incoming = Arc::clone(&pending.incoming);
    let mut open = Vec::new();
    for (subscriber, mut next) in std::mem::take(&mut pending.open) {
        if subscriber.kind().makes_requests() != calls {
            open.push((subscriber, next));
            continue;
        }
        let span = span(delivery.context.name, subscriber.name(), &incoming);
        let mut delivered = delivery.deliver_gathered(&subscriber, &incoming, &mut next).instrument(span.clone()).await;
        if delivered.verdict == Verdict::Duplicate {
            delivered.verdict = delivery.check_duplicate(&*subscriber, &incoming).await;
        }
        if matches!(delivered.verdict, Verdict::Retry(_) | Verdict::Parked(_) | Verdict::Dead(_)) {
            conventions::failed(&span, delivered.verdict.label());
        }
        report(delivery, subscriber.name(), &incoming, &delivered);
        if let Verdict::Retry(retry) = &delivered.verdict {
            answer = answer.and(retry);
            open.push((subscriber, next));
        }
    }
    pending.open = open;
    failpoints::hit("consume.after_commit_before_ack");
    answer
}

/// Delivers as many of the messages as possible in one transaction. Returns an answer for each.
pub(super) async fn work_batch<I: Inbox>(delivery: &Delivery<I>, messages: &mut [Pending<I::Context>]) -> Vec<Answer> {
    failpoints::hit("consume.after_receive");
    let (places, units) = shared(delivery, messages);
    let verdicts = if units.is_empty() { Vec::new() } else { delivery.deliver_batch(units).await };
    let mut outage = vec![false; messages.len()];
    for ((message, subscriber), verdict) in places.into_iter().zip(verdicts) {
        let Some(verdict) = verdict else { continue };
        let pending = &mut messages[message];
        let delivered = AttemptVerdict { verdict, attempt: 1 };
        report(delivery, subscriber, &pending.incoming, &delivered);
        if delivered.verdict.is_settled() {
            pending.open.retain(|(open, _)| open.name() != subscriber);
        } else {
            outage[message] = true;
        }
    }
    let mut answers = Vec::with_capacity(messages.len());
    for (pending, outage) in messages.iter().zip(outage) {
        answers.push(if outage { Answer::Outage } else { rest(delivery, pending).await });
    }
    failpoints::hit("consume.after_commit_before_ack");
    answers
}

/// The position of a message and the name of one of its subscribers.
type DeliveryIndex = (usize, &'static str);

/// The deliveries that may share a transaction, each with its message index and subscriber.
fn shared<I: Inbox>(
    delivery: &Delivery<I>,
    messages: &[Pending<I::Context>],
) -> (Vec<DeliveryIndex>, Vec<Unit<I::Context>>) {
    let mut places = Vec::new();
    let mut units = Vec::new();
    for (message, pending) in messages.iter().enumerate() {
        let incoming = &pending.incoming;
        for (subscriber, next) in &pending.open {
            if delivery.may_share(subscriber, incoming, *next) {
                places.push((message, subscriber.name()));
                let span = span(delivery.context.name, subscriber.name(), incoming);
                units.push(Unit { subscriber: Arc::clone(subscriber), incoming: Arc::clone(incoming), span });
            }
        }
    }
    (places, units)
}

/// Decides the answer for a message after the shared transaction.
async fn rest<I: Inbox>(delivery: &Delivery<I>, pending: &Pending<I::Context>) -> Answer {
    if pending.open.len() > pending.open_calls() {
        Answer::Alone
    } else if pending.has_subscribers {
        Answer::Acknowledge
    } else {
        settle_unsubscribed(delivery, &pending.incoming).await
    }
}

impl Answer {
    fn and(self, retry: &Retry) -> Self {
        match (self, retry.cause) {
            (_, RetryCause::Outage) | (Self::Outage, _) => Self::Outage,
            // Use the longest delay, so that no subscriber is retried before its back-off ends.
            (Self::Again(later), _) => Self::Again(later.max(retry.after)),
            (Self::Acknowledge | Self::Alone, _) => Self::Again(retry.after),
        }
    }
}

/// Counts and acknowledges an event type without subscribers. Parks a message whose subject cannot be parsed.
async fn settle_unsubscribed<I: Inbox>(delivery: &Delivery<I>, incoming: &Incoming) -> Answer {
    let verdict = match incoming.subject_type() {
        Some(_) => Verdict::Foreign,
        None => {
            delivery.park_unroutable(incoming, format!("`{}` is no subject of an event", incoming.raw().subject)).await
        }
    };
    let delivered = AttemptVerdict { verdict, attempt: 0 };
    report(delivery, "-", incoming, &delivered);
    if delivered.verdict.is_settled() { Answer::Acknowledge } else { Answer::Outage }
}

fn span(service: &'static str, subscriber: &str, incoming: &Incoming) -> tracing::Span {
    let span = tracing::info_span!("deliver", otel.kind = "consumer", subscriber, event = %incoming.id());
    if let Ok(metadata) = incoming.metadata()
        && let Some(context) = &metadata.trace
    {
        trace::set_parent(&span, context);
    }
    conventions::process(&span, service, &incoming.raw().subject, incoming.metadata().ok());
    span
}

/// Logs a verdict and updates its metrics.
pub(super) fn report<I>(
    delivery: &Delivery<I>,
    subscriber: &'static str,
    incoming: &Incoming,
    delivered: &AttemptVerdict,
) {
    let AttemptVerdict { verdict, attempt } = delivered;
    metrics::verdict(verdict.label(), subscriber);
    let ops = &delivery.context.ops;
    if verdict.is_settled() {
        ops.settled(incoming.id(), subscriber);
    }
    match verdict {
        Verdict::NoEffect(reason) => ops.skipped(subscriber, reason),
        Verdict::Compensated(action) => metrics::compensated(action),
        _ => {}
    }
    if let (true, Ok(metadata)) = (verdict.is_handled(), incoming.metadata())
        && delivery.order.settled(metadata)
    {
        metrics::sequence_gap(subscriber);
    }
    if let (true, Ok(metadata)) = (verdict.is_settled(), incoming.metadata()) {
        let lag = delivery.context.clock.now().as_offset() - metadata.time.as_offset();
        metrics::inbox_lag(subscriber, lag.try_into().unwrap_or_default());
    }
    tracing::info!(
        verdict = verdict.label(),
        detail = verdict.detail(),
        subscriber,
        attempt,
        fact = incoming.event_type_text(),
        event = %incoming.id(),
        flow = incoming.metadata().map(|metadata| metadata.correlation_id.to_string()).unwrap_or_default(),
        sequence = incoming.stream_sequence(),
        "delivered"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_retry_delay_wins_and_an_outage_overrides_it() {
        let retry = |cause, after| Retry { after: Duration::from_secs(after), cause };
        let failure = Answer::Acknowledge.and(&retry(RetryCause::Failure, 9)).and(&retry(RetryCause::Failure, 4));
        assert_eq!(failure, Answer::Again(Duration::from_secs(9)));
        assert_eq!(failure.and(&retry(RetryCause::Outage, 1)), Answer::Outage);
        assert_eq!(Answer::Outage.and(&retry(RetryCause::Failure, 1)), Answer::Outage);
    }
}
