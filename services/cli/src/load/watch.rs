//! Follows the stream during a run, to find out how each order ends.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cli_base::outcome::Failure;
use cli_base::output::say;
use client::broker::Broker;
use client::reader::Following;
use envelope::Timestamp;
use tokio::task::JoinHandle;
use uuid::Uuid;

use flows::RecordedEvent;

/// An event without its body: enough to determine how and when its flow ended.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Seen {
    /// `<domain>.<event>`.
    pub(super) event: String,
    /// When it happened.
    pub(super) time: Timestamp,
    /// When it was stored.
    pub(super) stored_at: Timestamp,
    /// Why an order was cancelled.
    pub(super) reason: Option<String>,
}

/// The events of each flow, by flow id.
pub(super) type EventsByFlow = HashMap<Uuid, Vec<Seen>>;

/// A background reader of all events stored from now on.
pub(super) struct Watched {
    events: Arc<Mutex<EventsByFlow>>,
    reading: JoinHandle<()>,
}

impl Watched {
    /// Starts reading.
    pub(super) async fn begin(broker: &Broker) -> anyhow::Result<Self> {
        let mut messages = Following::from_now_on(broker, "evt.>").await?;
        let events: Arc<Mutex<EventsByFlow>> = Arc::default();
        let read = Arc::clone(&events);
        let reading = tokio::spawn(async move {
            while let Ok(message) = messages.next().await.inspect_err(|error| say(format_args!("{error:#}"))) {
                if let Ok(event) = RecordedEvent::read(&message) {
                    let mut events = read.lock().unwrap_or_else(PoisonError::into_inner);
                    events.entry(event.metadata.correlation_id).or_default().push(Seen::of(&event));
                }
            }
        });
        Ok(Self { events, reading })
    }

    /// The events read so far.
    pub(super) fn events(&self) -> MutexGuard<'_, EventsByFlow> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if the reader has stopped.
    pub(super) fn still_reading(&self) -> anyhow::Result<()> {
        if self.reading.is_finished() {
            Err(Failure::unreachable("the stream ended in the middle of the run"))
        } else {
            Ok(())
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.reading.abort();
    }
}

impl Seen {
    fn of(event: &RecordedEvent) -> Self {
        Self {
            event: event.qualified_name(),
            time: event.metadata.time,
            stored_at: event.stored_at,
            reason: event.data["reason"].as_str().map(str::to_owned),
        }
    }
}

#[cfg(test)]
mod tests;
