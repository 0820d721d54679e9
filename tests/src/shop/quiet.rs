//! Waiting until nothing moves any more.

use std::time::Duration;

use anyhow::{Result, anyhow};
use async_nats::jetstream;
use serde_json::Value;
use testkit::wait;
use uuid::Uuid;

use super::{Service, Shop, forge, mails};

const STREAM: &str = "EVT";
/// How long a fact may take into the stream.
const SAID_LIMIT: Duration = Duration::from_secs(60);
/// How long everything may take to come to rest after the last fault.
const QUIET_LIMIT: Duration = Duration::from_secs(120);
/// Redeliveries that a process had counted when it died, and that another one has settled.
const LEFT_BY_THE_DEAD: &str = "select count(*) from mesh.delivery_attempt join mesh.inbox using (event_id, subscriber)
    where (event_id, subscriber) not in (select event_id, subscriber from mesh.dead_letter)";

impl Shop {
    /// Waits until every order has ended, every outbox is empty, and every durable has been answered for everything that
    /// the stream holds.
    ///
    /// Nothing is in flight when the durables had no open delivery before the outboxes were found empty, and the stream
    /// has not grown since.
    ///
    /// # Errors
    /// When that is not so in time, with what still moved.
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
        let settled = wait::until("the shop to come to rest", QUIET_LIMIT, poll).await;
        settled.map(drop).map_err(|error| anyhow!("{error}"))
    }

    /// Waits until the service that writes mails has answered for everything that the stream holds.
    ///
    /// # Errors
    /// When it has not in time.
    pub async fn mailed(&self) -> Result<()> {
        let jetstream = jetstream::new(self.nats().admin().await?);
        let poll = || async { idle_at(&jetstream, &[mails::SERVICE]).await };
        Ok(wait::until("the mails to be sent", QUIET_LIMIT, poll).await.map(drop)?)
    }

    /// Waits until the stream holds a fact of this type about an order.
    ///
    /// # Errors
    /// When it does not in time.
    pub async fn said(&self, order_id: Uuid, kind: &str) -> Result<()> {
        let subject = format!("evt.{kind}.{}", forge::bucket(&order_id.to_string()));
        let stream = jetstream::new(self.nats().admin().await?).get_stream(STREAM).await?;
        let poll = || async {
            let last = stream.get_last_raw_message_by_subject(&subject).await.map_err(|error| error.to_string())?;
            let body: Value = serde_json::from_slice(&last.payload).map_err(|error| error.to_string())?;
            if body["order_id"] == order_id.to_string() { Ok(()) } else { Err(body.to_string()) }
        };
        Ok(wait::until(&format!("{kind} about order {order_id}"), SAID_LIMIT, poll).await?)
    }

    /// What waits as a letter is acknowledged, and still goes on by itself unless it is behind one that waits for a person.
    async fn no_mail_waits(&self) -> Result<(), String> {
        if self.mails.is_none() {
            return Ok(());
        }
        let letters = self.mail_letters().await.map_err(|error| format!("{error:#}"))?;
        let by_itself = |letter: &&Value| letter["reason"] == "retrying" || letter["reason"] == "behind";
        let lane = |letter: &Value| (letter["subscriber"].clone(), letter["partition_key"].clone());
        let (moving, kept): (Vec<_>, Vec<_>) = letters.iter().partition(by_itself);
        match moving.into_iter().filter(|letter| kept.iter().all(|kept| lane(kept) != lane(letter))).count() {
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
            count(service, "unsent facts", "select count(*) from mesh.outbox").await?;
            count(service, "attempts that the janitor is to remove", LEFT_BY_THE_DEAD).await?;
        }
        count(Service::Orders, "pending orders", "select count(*) from orders where status = 'pending'").await
    }
}

/// The last sequence of the stream, when every durable has been answered for all of it.
async fn idle_at(jetstream: &jetstream::Context, durables: &[&str]) -> Result<u64, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let mut stream = jetstream.get_stream(STREAM).await.map_err(|error| text(&error))?;
    let last = stream.info().await.map_err(|error| text(&error))?.state.last_sequence;
    for service in durables {
        let durable = stream.consumer_info(*service).await.map_err(|error| text(&error))?;
        let (waiting, open) = (durable.num_pending, durable.num_ack_pending);
        if waiting > 0 || open > 0 {
            return Err(format!("{waiting} facts wait for {service} and {open} are not answered"));
        }
    }
    Ok(last)
}
