//! Gathers the first attempts of a library's subscriber into lists, each of which is one request and one transaction.
//!
//! A list is a [batch](super::batch), and so never concludes a failure. The consumer runs one event of a key at a time, so the keys
//! of its deliveries differ.

use std::sync::Arc;

use tokio::sync::oneshot;
use tracing::Span;

use super::registry::Listed;
use super::{AttemptVerdict, Delivery, ErasedSubscriber, Inbox, Incoming, Next, Unit, Verdict};
use crate::base::gathering::Turn;
use crate::base::sharing::Sample;

impl<I: Inbox> Delivery<I> {
    /// Like [`Delivery::deliver`], in a list if the subscriber takes those and other deliveries wait too.
    pub(crate) async fn deliver_gathered(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        incoming: &Arc<Incoming>,
        next: &mut Next,
    ) -> AttemptVerdict {
        let may_join = |_: &_| {
            !subscriber.is_rate_limited()
                && !self.context.runs_alone.contains(subscriber.name())
                && self.is_plain(subscriber, incoming, *next)
        };
        let Some(gathering) = subscriber.library().and_then(|it| it.gathering.as_ref()).filter(may_join) else {
            return self.deliver(subscriber, incoming, next).await;
        };
        let (verdict, in_list) = oneshot::channel();
        match gathering.join(Listed { incoming: Arc::clone(incoming), span: Span::current(), verdict }).await {
            Some((members, turn)) if members.len() == 1 => {
                let delivered = self.deliver(subscriber, incoming, next).await;
                if delivered.verdict.is_handled() {
                    turn.end_with(Sample { handlers: vec![incoming.handler_time.take()], settled: 1 });
                }
                return delivered;
            }
            Some((members, turn)) => self.deliver_list(subscriber, members, turn).await,
            None => {}
        }
        match in_list.await {
            Ok(verdict) => AttemptVerdict { verdict, attempt: 1 },
            Err(_) => self.deliver(subscriber, incoming, next).await,
        }
    }

    async fn deliver_list(
        &self,
        subscriber: &Arc<dyn ErasedSubscriber<I::Context>>,
        members: Vec<Listed>,
        turn: Turn<'_, Listed>,
    ) {
        let Some(_permit) = self.permit(&**subscriber, None).await else { return };
        let unit = |Listed { incoming, span, .. }: &Listed| Unit {
            subscriber: Arc::clone(subscriber),
            incoming: Arc::clone(incoming),
            span: span.clone(),
        };
        let verdicts = self.deliver_batch(members.iter().map(unit).collect()).await;
        let handlers = members.iter().map(|member| member.incoming.handler_time.take()).collect();
        // A batch gives an unsettled verdict only for an outage.
        if verdicts.iter().flatten().all(Verdict::is_settled) {
            turn.end_with(Sample { handlers, settled: verdicts.iter().flatten().count() });
        }
        for (member, verdict) in members.into_iter().zip(verdicts) {
            // Only the end of the process keeps a member from listening.
            let _ = verdict.map(|verdict| member.verdict.send(verdict));
        }
    }
}
