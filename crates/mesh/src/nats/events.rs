//! Records the NATS client's asynchronous events: connection changes and permission errors.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_nats::{Event, ServerError};
use tokio::sync::watch;

use crate::base::metrics;

/// Collects the client's events. The client drops an event when its callback blocks, so recording one never waits.
///
/// A refused permission is visible here only: the publish itself looks like a time-out.
#[derive(Debug, Default)]
pub(crate) struct BrokerEvents {
    /// The generation of the client whose events are recorded.
    generation: AtomicU64,
    connected: watch::Sender<bool>,
    /// Whether the client was ever connected.
    was_connected: AtomicBool,
    /// How often the connection was lost, or its client replaced.
    disconnects: watch::Sender<u64>,
    lame_duck: AtomicBool,
    refusals: watch::Sender<Refusals>,
}

/// Publishes that the server refused for lack of a permission.
#[derive(Debug, Default)]
struct Refusals {
    count: u64,
    /// By subject: the number of the last refusal, and the server's error message.
    last: HashMap<String, (u64, String)>,
}

impl BrokerEvents {
    /// Records an event of the client of `generation`. A replaced client may live on for a while, and its events are ignored.
    pub(super) fn record(&self, generation: u64, event: &Event) {
        if generation != self.generation.load(Ordering::Acquire) {
            return;
        }
        match event {
            Event::Connected => {
                self.connected.send_replace(true);
                self.lame_duck.store(false, Ordering::Release);
                if self.was_connected.swap(true, Ordering::AcqRel) {
                    metrics::broker_reconnected();
                }
                tracing::info!("connected to NATS");
            }
            Event::Disconnected | Event::Closed => {
                self.connected.send_replace(false);
                self.count_disconnect();
                tracing::warn!(%event, "the NATS connection is gone");
            }
            Event::LameDuckMode => {
                self.lame_duck.store(true, Ordering::Release);
                tracing::warn!("the NATS server is going to shut down");
            }
            Event::ServerError(error) => self.record_refusal(error),
            Event::SlowConsumer(_) | Event::ClientError(_) | Event::Draining => {
                tracing::warn!(%event, "the NATS client reports trouble");
            }
        }
    }

    fn record_refusal(&self, error: &ServerError) {
        if matches!(error, ServerError::Other(text) if text.contains(protocol::nats::REPLY_PROBE)) {
            return tracing::debug!(%error, "`meshctl doctor` has tried the permissions");
        }
        tracing::error!(%error, remedy = protocol::nats::GRANT, "the NATS server refused an operation");
        if let ServerError::Other(text) = error
            && let Some(subject) = refused_publish(text)
        {
            self.refusals.send_modify(|refusals| {
                refusals.count += 1;
                refusals.last.insert(subject.to_owned(), (refusals.count, text.clone()));
            });
        }
    }

    /// Listens to the client of `generation` from here on.
    pub(super) fn listen_to(&self, generation: u64, is_connected: bool) {
        self.generation.store(generation, Ordering::Release);
        self.connected.send_replace(is_connected);
    }

    /// Notifies the tasks that rely on the current connection that it is gone.
    pub(super) fn count_disconnect(&self) {
        self.disconnects.send_modify(|count| *count += 1);
    }

    pub(crate) fn is_connected(&self) -> bool {
        *self.connected.borrow()
    }

    pub(super) fn was_connected(&self) -> bool {
        self.was_connected.load(Ordering::Acquire)
    }

    /// True once after the server announced its shutdown.
    pub(crate) fn take_lame_duck(&self) -> bool {
        self.lame_duck.swap(false, Ordering::AcqRel)
    }

    /// Grows with every lost connection.
    pub(crate) fn disconnects(&self) -> u64 {
        *self.disconnects.borrow()
    }

    /// Waits until the connection is lost more often than `seen` times.
    pub(crate) async fn disconnected_since(&self, seen: u64) {
        // The sender lives as long as `self`.
        let _ = self.disconnects.subscribe().wait_for(|count| *count > seen).await;
    }

    /// Waits until the connection is up.
    pub(crate) async fn connected(&self) {
        let _ = self.connected.subscribe().wait_for(|connected| *connected).await;
    }

    /// Grows with every publish that the server refused.
    pub(crate) fn refusals(&self) -> u64 {
        self.refusals.borrow().count
    }

    /// Waits until the server refuses more publishes than `seen`; returns how many it has refused by then.
    pub(crate) async fn refused_since(&self, seen: u64) -> u64 {
        // The sender lives as long as `self`.
        self.refusals
            .subscribe()
            .wait_for(|refusals| refusals.count > seen)
            .await
            .map_or(seen, |refusals| refusals.count)
    }

    /// Waits for a refused publish to `subject` after the first `seen` refusals; returns the server's error message.
    pub(crate) async fn refused(&self, seen: u64, subject: &str) -> String {
        let mut counted = seen;
        loop {
            if let Some(message) = self.refusal(seen, subject) {
                return message;
            }
            counted = self.refused_since(counted).await;
        }
    }

    /// Returns the server's error message if it refused a publish to `subject` after the first `seen` refusals.
    pub(crate) fn refusal(&self, seen: u64, subject: &str) -> Option<String> {
        let refusals = self.refusals.borrow();
        refusals.last.get(subject).filter(|(number, _)| *number > seen).map(|(_, message)| message.clone())
    }
}

/// The event counters at the start of a publish. Later events concern that publish or a later one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Since {
    pub(crate) disconnects: u64,
    pub(crate) refusals: u64,
}

impl Since {
    pub(crate) fn now(events: &BrokerEvents) -> Self {
        Self { disconnects: events.disconnects(), refusals: events.refusals() }
    }
}

/// The subject in `Permissions Violation for Publish to "evt.a.b.v1.7"`.
fn refused_publish(text: &str) -> Option<&str> {
    let lower = text.to_ascii_lowercase();
    if !lower.contains("permissions violation for publish") {
        return None;
    }
    text.split('"').nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_applies_to_earlier_publishes_to_its_subject() {
        let events = BrokerEvents::default();
        let subject = "evt.orders.order_created.v1.7";
        let text = format!("Permissions Violation for Publish to \"{subject}\"");
        let seen = events.refusals();
        events.record(0, &Event::ServerError(ServerError::Other(text.clone())));
        assert_eq!(events.refusal(seen, subject), Some(text));
        assert_eq!(events.refusal(seen, "evt.orders.order_created.v1.8"), None);
        assert_eq!(events.refusal(events.refusals(), subject), None, "it says nothing about a later publish");
    }

    #[test]
    fn events_of_a_replaced_client_are_ignored() {
        let events = BrokerEvents::default();
        events.listen_to(1, false);
        events.record(1, &Event::Connected);
        events.record(0, &Event::Closed);
        assert!(events.is_connected(), "the replaced client closed, not the one in use");
        assert_eq!(events.disconnects(), 0);
    }

    #[test]
    fn other_refusals_name_no_publish() {
        assert_eq!(refused_publish("Permissions Violation for Subscription to \"_INBOX.x\""), None);
        assert_eq!(refused_publish("maximum payload exceeded"), None);
    }
}
