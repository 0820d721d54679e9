//! The evidence that services report about the deliveries of some flows.

use protocol::explain::{self, Delivered};
use serde::Deserialize;

use crate::heartbeat::{Handler, Heartbeat};

/// The evidence about one service.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Evidence {
    /// Whether any of its processes sent a heartbeat or a reply.
    pub alive: bool,
    /// Whether it reported on every delivery in question.
    pub explained: bool,
    /// Why the service was not asked, or not about everything, although it may be running.
    pub unasked: Option<String>,
    /// Messages for it that were not delivered yet.
    pub pending: Option<u64>,
    /// Its subscribers, by the heartbeats of all its processes.
    pub handlers: Vec<Handler>,
    /// The deliveries that it has a record of.
    pub deliveries: Vec<Delivered>,
    /// The events in its outbox.
    pub unpublished: Vec<Unpublished>,
}

/// The part of [`explain::Unpublished`] that causes are derived from.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Unpublished {
    /// `<domain>.<event>.v<major>`.
    pub event_type: String,
    /// Its key.
    pub key: String,
    /// Whether the relay has exhausted its retries.
    pub dead: bool,
    /// The last failure.
    pub error: Option<String>,
    /// Since it was committed.
    pub waiting_seconds: f64,
}

impl From<explain::Unpublished> for Unpublished {
    fn from(explain::Unpublished { event_type, key, dead, error, waiting_seconds, .. }: explain::Unpublished) -> Self {
        Self { event_type, key, dead, error, waiting_seconds }
    }
}

impl Evidence {
    /// Merges the heartbeats of all processes of a service. They share the watermark, and each has its own retries.
    pub fn of_heartbeats(heartbeats: &[Heartbeat]) -> Self {
        let mut handlers: Vec<Handler> = Vec::new();
        for handler in heartbeats.iter().flat_map(|heartbeat| &heartbeat.handlers) {
            match handlers.iter_mut().find(|known| known.subscriber == handler.subscriber) {
                Some(known) => {
                    known.watermark = known.watermark.max(handler.watermark);
                    known.retrying.extend(handler.retrying.iter().cloned());
                }
                None => handlers.push(handler.clone()),
            }
        }
        let pending = heartbeats.iter().filter_map(|heartbeat| heartbeat.pending).max();
        Self { alive: !heartbeats.is_empty(), pending, handlers, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::heartbeat::Retry;

    #[test]
    fn replicas_are_seen_as_one_service() {
        let retry = |id: u128| Retry {
            event_id: Uuid::from_u128(id),
            attempt: 1,
            attempts_max: 5,
            next_at: "2026-01-31T09:30:00.000Z".parse().unwrap(),
            error: "no".to_owned(),
        };
        let beat = |instance: u128, watermark, retrying| Heartbeat {
            service: "orders".to_owned(),
            instance: Uuid::from_u128(instance),
            pending: watermark,
            handlers: vec![Handler { subscriber: "confirm".to_owned(), watermark, retrying }],
        };
        // The first replica could not query the server for this heartbeat.
        let evidence = Evidence::of_heartbeats(&[beat(1, None, vec![retry(7)]), beat(2, Some(40), vec![retry(8)])]);
        assert!(evidence.alive && !evidence.explained);
        assert_eq!(
            (evidence.pending, evidence.handlers[0].watermark, evidence.handlers[0].retrying.len()),
            (Some(40), Some(40), 2)
        );
        assert!(!Evidence::of_heartbeats(&[]).alive);
    }
}
