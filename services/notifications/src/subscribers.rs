//! The service's event handlers.

use std::sync::Arc;
use std::time::Duration;

use envelope::Event;
use events::{OrderCancelled, OrderConfirmed, OrderCreated, RefundIssued};
use sagamesh::prelude::*;
use uuid::Uuid;

use crate::domain::{Decision, Heard, News, Notice, on};
use crate::mail::Post;
use crate::recipients;

/// Records the customer of a new order, and sends the mails that were waiting for it.
#[derive(Debug)]
pub struct RememberCustomer(pub Arc<Post>);

/// Mails the customer when an order is confirmed.
#[derive(Debug)]
pub struct MailConfirmation(pub Arc<Post>);

/// Mails the customer when an order is cancelled.
#[derive(Debug)]
pub struct MailCancellation(pub Arc<Post>);

/// Mails the customer when a payment is refunded.
#[derive(Debug)]
pub struct MailRefund(pub Arc<Post>);

impl Subscriber<Kv> for RememberCustomer {
    type Event = OrderCreated;
    const NAME: &'static str = "remember-customer";

    fn policy(&self) -> Policy {
        policy(&self.0)
    }

    async fn handle(&self, kv: &mut Kv, received: Received<OrderCreated>) -> Result<Handled, Failure> {
        let order = received.event;
        apply(&self.0, kv, order.order_id, Heard::Created(order.customer_id)).await
    }

    async fn probe(&self) -> anyhow::Result<()> {
        self.0.probe().await
    }
}

impl Subscriber<Kv> for MailConfirmation {
    type Event = OrderConfirmed;
    const NAME: &'static str = "mail-confirmation";

    fn policy(&self) -> Policy {
        policy(&self.0)
    }

    async fn handle(&self, kv: &mut Kv, received: Received<OrderConfirmed>) -> Result<Handled, Failure> {
        let order = received.event.order_id;
        apply(&self.0, kv, order, notice(&received, order, News::Confirmed)).await
    }
}

impl Subscriber<Kv> for MailCancellation {
    type Event = OrderCancelled;
    const NAME: &'static str = "mail-cancellation";

    fn policy(&self) -> Policy {
        policy(&self.0)
    }

    async fn handle(&self, kv: &mut Kv, received: Received<OrderCancelled>) -> Result<Handled, Failure> {
        let order = received.event.order_id;
        let reason = received.event.reason.clone();
        apply(&self.0, kv, order, notice(&received, order, News::Cancelled { reason })).await
    }
}

impl Subscriber<Kv> for MailRefund {
    type Event = RefundIssued;
    const NAME: &'static str = "mail-refund";

    fn policy(&self) -> Policy {
        policy(&self.0)
    }

    async fn handle(&self, kv: &mut Kv, received: Received<RefundIssued>) -> Result<Handled, Failure> {
        let order = received.event.order_id;
        let amount = received.event.amount;
        apply(&self.0, kv, order, notice(&received, order, News::Refunded { amount })).await
    }
}

/// A temporary refusal can last minutes (greylisting) or a day (a full mailbox). Senders are expected to retry for that long,
/// eventually every hour or two (RFC 5321, 4.5.4.1).
fn policy(post: &Post) -> Policy {
    let backoff = Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(2 * 3_600) };
    Policy { attempts_max: 40, backoff, timeout: post.timeout() }
}

fn notice<E: Event>(received: &Received<E>, order_id: Uuid, news: News) -> Heard {
    Heard::Notice(Notice { event_id: received.metadata.id, order_id, at: received.metadata.time, news })
}

async fn apply(post: &Post, kv: &Kv, order_id: Uuid, input: Heard) -> Result<Handled, Failure> {
    let known = recipients::of_order(kv, order_id).await?;
    match on(known.value, input) {
        Decision::Send(customer, notice) => {
            post.send(customer, &notice).await?;
            Ok(Handled::Effect)
        }
        Decision::Remember(recipient) => {
            recipients::remember(kv, order_id, &recipient, known.revision).await?;
            Ok(Handled::Effect)
        }
        Decision::Hold(recipient) => {
            recipients::remember(kv, order_id, &recipient, known.revision).await?;
            Ok(Handled::NoEffect("held_back"))
        }
        Decision::SendHeld(mut recipient) => {
            // Once the customer is stored, no more mails are held back, so only the sending handler writes this entry.
            let mut revision = recipients::remember(kv, order_id, &recipient, known.revision).await?;
            while let (Some(customer), Some(notice)) = (recipient.customer_id, recipient.held.first()) {
                post.release(customer, notice).await?;
                recipient.held.remove(0);
                // A failed write is only logged: the mail is sent, and must not be resent because this write fails or the next
                // mail is refused. Once the delivery is settled, leftovers in the entry are not read again.
                match recipients::remember(kv, order_id, &recipient, revision).await {
                    Ok(next) => revision = next,
                    Err(error) => {
                        tracing::warn!(%error, order = %order_id, "a sent mail could not be removed from the held-back list");
                    }
                }
            }
            post.all_released(order_id);
            Ok(Handled::Effect)
        }
        Decision::Keep => Ok(Handled::NoEffect("already_known")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{Settings, Transport};

    #[test]
    fn a_temporary_refusal_is_retried_for_at_least_a_day() {
        let post = Post::new(Settings {
            transport: Transport::Files("mails".into()),
            from: "shop@shop.example".to_owned(),
            customer_domain: "customers.example".to_owned(),
            smtp_timeout: Duration::from_secs(20),
            smtp_data_timeout: Duration::from_secs(600),
        });
        let policy = policy(&post.unwrap());
        let waits: Duration = (1..policy.attempts_max).map(|failures| policy.backoff.delay(failures)).sum();
        // Jitter shortens each delay by up to half.
        assert!(waits / 2 >= Duration::from_secs(24 * 3_600), "{waits:?}");
    }
}
