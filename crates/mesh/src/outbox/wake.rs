//! Exchanges wake-up hints with the relays of other replicas when events are committed. Uses core NATS; hints may be lost.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use tokio_util::sync::CancellationToken;

use crate::base::context::ServiceContext;
use crate::nats::Broker;

/// The minimum interval between hints, however many commits there are.
const DEBOUNCE: Duration = Duration::from_millis(5);

/// The pause before a lost subscription is renewed; the relay's poll covers the gap.
const RESUBSCRIBE: Duration = Duration::from_secs(5);

/// Sends and receives hints until `soft` is cancelled.
pub(crate) async fn run(broker: Arc<Broker>, context: Arc<ServiceContext>, soft: CancellationToken) {
    let subject = format!("mesh.wake.{}", context.name);
    while !soft.is_cancelled() {
        let connection = broker.connection();
        let client = connection.client;
        let Ok(mut hints) = client.subscribe(subject.clone()).await else {
            pause(RESUBSCRIBE, &soft).await;
            continue;
        };
        loop {
            tokio::select! {
                hint = hints.next() => match hint {
                    Some(hint) if hint.payload == context.instance.as_bytes().as_slice() => {}
                    Some(_) => context.wake.peer_committed(),
                    None => {
                        pause(RESUBSCRIBE, &soft).await;
                        break;
                    }
                },
                () = broker.replaced(connection.generation) => break,
                // While disconnected the client's buffer does not drain, and waiting for space would delay the shutdown.
                () = context.wake.for_peers(), if broker.events().is_connected() => {
                    let own = bytes::Bytes::copy_from_slice(context.instance.as_bytes());
                    if let Err(error) = client.publish(subject.clone(), own).await {
                        tracing::debug!(%error, "a wake-up was not sent; the poll finds the events");
                    }
                    pause(DEBOUNCE, &soft).await;
                }
                () = soft.cancelled() => return,
            }
        }
    }
}

async fn pause(time: Duration, soft: &CancellationToken) {
    tokio::select! {
        () = tokio::time::sleep(time) => {}
        () = soft.cancelled() => {}
    }
}
