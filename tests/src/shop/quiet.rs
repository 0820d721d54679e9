//! Waits until the shop is idle.

use std::time::Duration;

use anyhow::{Result, anyhow};
use async_nats::jetstream;
use sagamesh_testkit::wait;
use serde_json::Value;
use uuid::Uuid;

use super::{Service, Shop, forge, mails};

const STREAM: &str = "EVT";
/// How long an event may take to reach the stream.
const PUBLISH_LIMIT: Duration = Duration::from_secs(60);
/// How long the shop may take to become idle after the last fault.
const QUIET_LIMIT: Duration = Duration::from_secs(120);
/// Counts the attempt rows that one process left behind for deliveries that another process has since settled.
///
/// The janitor of a quiet service runs only every ten minutes. So each such row also takes an outbox sequence, which ends the quiet.
const ORPHANED_ATTEMPTS: &str =
    "select count(nextval('mesh.outbox_seq_seq')) from mesh.delivery_attempt join mesh.inbox using (event_id, subscriber)
    where (event_id, subscriber) not in (select event_id, subscriber from mesh.dead_letter)";
/// Counts the parked deliveries that go on without an operator. They are acknowledged, so their consumer does not show them.
const PARKED: &str = "
    select count(*) from mesh.dead_letter parked
    where state = 'parked' and reason in ('behind', 'retrying')
      and not exists (select from mesh.dead_letter
                      where partition_key = parked.partition_key and state <> 'discarded' and reason not in ('behind', 'retrying'))";

impl Shop {
    /// Waits until every order has ended, every outbox is empty, and every durable consumer has acknowledged all its messages.
    ///
    /// Nothing is in flight if the consumers had no pending delivery before the outboxes were found empty, and the stream has
    /// not grown since.
    ///
    /// # Errors
    /// When the shop is not idle in time. The error names the remaining work.
    pub async fn quiet(&self) -> Result<()> {
        let jetstream = jetstream::new(self.nats().admin().await?);
        let mut durables = Service::ALL.map(Service::name).to_vec();
        durables.extend(self.mails.as_ref().map(|_| mails::SERVICE));
        let poll = || async {
            let before = idle_at(&jetstream, &durables).await?;
            self.nothing_to_send().await?;
            self.no_mail_waits().await?;
            let after = idle_at(&jetstream, &durables).await?;
            if before == after { Ok(()) } else { Err(format!("the stream grew from {before} to {after}")) }
        };
        let settled = wait::until("the shop to become idle", QUIET_LIMIT, poll).await;
        settled.map(drop).map_err(|error| anyhow!("{error}"))
    }

    /// Waits until the notifications service has acknowledged all its messages.
    ///
    /// # Errors
    /// When it has not in time.
    pub async fn mailed(&self) -> Result<()> {
        let jetstream = jetstream::new(self.nats().admin().await?);
        let poll = || async { idle_at(&jetstream, &[mails::SERVICE]).await };
        Ok(wait::until("the mails to be sent", QUIET_LIMIT, poll).await.map(drop)?)
    }

    /// Waits until the stream holds an event of this type about an order.
    ///
    /// # Errors
    /// When it does not in time.
    pub async fn wait_published(&self, order_id: Uuid, kind: &str) -> Result<()> {
        let subject = format!("evt.{kind}.{}", forge::bucket(&order_id.to_string()));
        let stream = jetstream::new(self.nats().admin().await?).get_stream(STREAM).await?;
        let poll = || async {
            let last = stream.get_last_raw_message_by_subject(&subject).await.map_err(|error| error.to_string())?;
            let body: Value = serde_json::from_slice(&last.payload).map_err(|error| error.to_string())?;
            if body["order_id"] == order_id.to_string() { Ok(()) } else { Err(body.to_string()) }
        };
        Ok(wait::until(&format!("{kind} about order {order_id}"), PUBLISH_LIMIT, poll).await?)
    }

    /// Fails while a parked mail will still be retried automatically. Its message is already acknowledged, so the consumer does
    /// not show it. A mail behind a dead letter that needs an operator does not count.
    async fn no_mail_waits(&self) -> Result<(), String> {
        if self.mails.is_none() {
            return Ok(());
        }
        let letters = self.mail_letters().await.map_err(|error| format!("{error:#}"))?;
        let is_automatic = |letter: &&Value| letter["reason"] == "retrying" || letter["reason"] == "behind";
        let lane = |letter: &Value| (letter["subscriber"].clone(), letter["partition_key"].clone());
        let (automatic, manual): (Vec<_>, Vec<_>) = letters.iter().partition(is_automatic);
        match automatic.into_iter().filter(|letter| manual.iter().all(|manual| lane(manual) != lane(letter))).count() {
            0 => Ok(()),
            waiting => Err(format!("{waiting} mails wait for their next try")),
        }
    }

    async fn nothing_to_send(&self) -> Result<(), String> {
        let count = async |service: Service, what: &str, sql: &'static str| match self.servers.count(service, sql).await
        {
            Ok(0) => Ok(()),
            Ok(count) => Err(format!("{service} has {count} {what}")),
            Err(error) => Err(format!("{error:#}")),
        };
        for service in Service::ALL {
            count(service, "parked deliveries", PARKED).await?;
            count(service, "unsent events", "select count(*) from mesh.outbox").await?;
            count(service, "attempts that the janitor is to remove", ORPHANED_ATTEMPTS).await?;
        }
        count(Service::Orders, "pending orders", "select count(*) from orders where status = 'pending'").await
    }
}

/// Returns the stream's last sequence, if every durable consumer has acknowledged all its messages.
async fn idle_at(jetstream: &jetstream::Context, durables: &[&str]) -> Result<u64, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let stream = jetstream.get_stream(STREAM).await.map_err(|error| text(&error))?;
    let last = stream.cached_info().state.last_sequence;
    for service in durables {
        let durable = stream.consumer_info(*service).await.map_err(|error| text(&error))?;
        let waiting = durable.num_pending;
        let open = durable.num_ack_pending;
        if waiting > 0 || open > 0 {
            return Err(format!("{waiting} events are pending for {service} and {open} are unacknowledged"));
        }
    }
    Ok(last)
}
