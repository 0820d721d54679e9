//! What this service does with what it hears.

use std::sync::Arc;
use std::time::Duration;

use envelope::Event;
use events::{OrderCancelled, OrderConfirmed, OrderCreated, RefundIssued};
use mesh::{Backoff, Failure, Handled, Kv, Policy, Received, Subscriber};
use uuid::Uuid;

use crate::domain::{Decision, Heard, News, Notice, on};
use crate::mail::Post;
use crate::recipients;

/// When an order is created, remember whose it is, and send what was held back for want of that.
#[derive(Debug)]
pub struct RememberCustomer(pub Arc<Post>);

/// When an order is confirmed, write to its customer.
#[derive(Debug)]
pub struct MailConfirmation(pub Arc<Post>);

/// When an order is cancelled, write to its customer.
#[derive(Debug)]
pub struct MailCancellation(pub Arc<Post>);

/// When a customer has money back, write about it.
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
        hear(&self.0, kv, order.order_id, Heard::Created(order.customer_id)).await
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
        hear(&self.0, kv, order, notice(&received, order, News::Confirmed)).await
    }
}

impl Subscriber<Kv> for MailCancellation {
    type Event = OrderCancelled;
    const NAME: &'static str = "mail-cancellation";

    fn policy(&self) -> Policy {
        policy(&self.0)
    }

    async fn handle(&self, kv: &mut Kv, received: Received<OrderCancelled>) -> Result<Handled, Failure> {
        let (order, reason) = (received.event.order_id, received.event.reason.clone());
        hear(&self.0, kv, order, notice(&received, order, News::Cancelled { reason })).await
    }
}

impl Subscriber<Kv> for MailRefund {
    type Event = RefundIssued;
    const NAME: &'static str = "mail-refund";

    fn policy(&self) -> Policy {
        policy(&self.0)
    }

    async fn handle(&self, kv: &mut Kv, received: Received<RefundIssued>) -> Result<Handled, Failure> {
        let (order, amount) = (received.event.order_id, received.event.amount);
        hear(&self.0, kv, order, notice(&received, order, News::Refunded { amount })).await
    }
}

/// A mail server that refuses for now means minutes (greylisting) or a day (a full mailbox). Whoever sends mail is expected to
/// come back for as long, in the end every hour or two (RFC 5321, 4.5.4.1).
fn policy(post: &Post) -> Policy {
    let backoff = Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(2 * 3_600) };
    Policy { attempts_max: 40, backoff, timeout: post.timeout() }
}

fn notice<E: Event>(received: &Received<E>, order_id: Uuid, news: News) -> Heard {
    Heard::Notice(Notice { event_id: received.metadata.id, order_id, at: received.metadata.time, news })
}

async fn hear(post: &Post, kv: &Kv, order_id: Uuid, heard: Heard) -> Result<Handled, Failure> {
    let known = recipients::of_order(kv, order_id).await?;
    match on(known.value, heard) {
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
            // From here on nothing more is held back, so that nobody writes this entry but who sends.
            let mut revision = recipients::remember(kv, order_id, &recipient, known.revision).await?;
            while let (Some(customer), Some(notice)) = (recipient.customer_id, recipient.held.first()) {
                post.release(customer, notice).await?;
                recipient.held.remove(0);
                // The mail is out, and must not go out again because the next one is refused or this cannot be written. Once the
                // delivery is settled, nobody looks at what is still noted here.
                match recipients::remember(kv, order_id, &recipient, revision).await {
                    Ok(next) => revision = next,
                    Err(error) => {
                        tracing::warn!(%error, order = %order_id, "a mail that went out is still noted as waiting");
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
    fn a_mail_that_is_refused_for_now_is_tried_for_a_day_at_least() {
        let post = Post::new(Settings {
            transport: Transport::Files("mails".into()),
            from: "shop@shop.example".to_owned(),
            customer_domain: "customers.example".to_owned(),
            smtp_timeout: Duration::from_secs(20),
            smtp_data_timeout: Duration::from_secs(600),
        });
        let policy = policy(&post.unwrap());
        let waits: Duration = (1..policy.attempts_max).map(|failures| policy.backoff.delay(failures)).sum();
        // Chance takes up to half of each.
        assert!(waits / 2 >= Duration::from_secs(24 * 3_600), "{waits:?}");
    }
}
