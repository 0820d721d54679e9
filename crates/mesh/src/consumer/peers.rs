//! The subject on which the replicas of a service announce themselves to each other, over core NATS.

use std::time::Duration;

use async_nats::jetstream::consumer::Config;
use async_nats::{Client, Subject, Subscriber};
use bytes::Bytes;
use futures_util::StreamExt;
use tokio::time::timeout;

use crate::base::context::ServiceContext;
use crate::nats::{ACK_TIMEOUT, Broker};

/// The name under which a missing permission is reported.
const TASK: &str = "order_across_replicas";

/// How long an announcement may wait for space in the client's buffer.
const SEND_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct Peers {
    client: Client,
    subject: Subject,
    subscriber: Subscriber,
}

impl Peers {
    /// Subscribes, if the consumer asks for order across replicas.
    ///
    /// A NATS user from before that setting lacks the permission. Its service then keeps working as it did, and reports a
    /// failing task until the user is updated.
    pub(super) async fn join(
        broker: &Broker,
        context: &ServiceContext,
        config: &Config,
    ) -> anyhow::Result<Option<Self>> {
        if !Self::are_needed(config) {
            context.background.succeeded(TASK);
            return Ok(None);
        }
        let client = broker.connection().client;
        let refusals = broker.events().refusals();
        let subject = Subject::from(format!("mesh.replicas.{}", context.name));
        let mut subscriber = client.subscribe(subject.clone()).await?;
        client.publish(subject.clone(), Bytes::new()).await?;
        let permitted = tokio::select! {
            echo = timeout(ACK_TIMEOUT, subscriber.next()) => {
                anyhow::ensure!(matches!(echo, Ok(Some(_))), "nothing arrives on {subject}");
                Ok(())
            }
            refusal = broker.events().refused(refusals, &subject) => Err(format!(
                "order per key holds within each replica only ({refusal}); give the service's user what `meshctl nats \
                 permissions` lists"
            )),
        };
        Ok(context.background.record(TASK, permitted).map(|()| Self { client, subject, subscriber }))
    }

    pub(super) fn are_needed(config: &Config) -> bool {
        serde_json::json!(config).as_object().is_some_and(protocol::nats::is_ordered_across_replicas)
    }

    /// Waits for the next announcement, which may be this replica's own. `None` when the client is gone.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        self.subscriber.next().await.map(|message| message.payload)
    }

    /// Publishes an announcement. The next one makes up for its loss.
    pub(super) async fn announce(&self, announcement: Vec<u8>) {
        let sent = timeout(SEND_TIMEOUT, self.client.publish(self.subject.clone(), announcement.into())).await;
        if !matches!(sent, Ok(Ok(()))) {
            tracing::debug!("an announcement to the other replicas was not sent");
        }
    }
}
