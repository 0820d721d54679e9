//! Supports pinned consumers, which deliver to one replica at a time. The others stand by.
//!
//! The server sends the pinned replica an id with each message, and expects it in each pull request. The other replicas keep a
//! request open, and take over when the pinned one has made none for the consumer's `priority_timeout`.

use async_nats::jetstream::consumer::{Config, Info, PriorityPolicy};
use async_nats::{HeaderMap, header};

/// This replica's membership in the priority group of its durable consumer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pin {
    group: String,
    /// The id that the server assigns to the pinned replica.
    id: Option<String>,
}

impl Pin {
    /// Returns the pin that the consumer's configuration requires, or `None` if it delivers to all replicas. The id of
    /// `before`, the pin of an earlier pull, is reused because the server still waits for it.
    pub(super) fn wanted(config: &Config, before: Option<Self>) -> Option<Self> {
        let group = match config.priority_policy {
            PriorityPolicy::PinnedClient => config.priority_groups.first()?,
            _ => return None,
        };
        let id = before.filter(|before| before.group == *group).and_then(|before| before.id);
        Some(Self { group: group.clone(), id })
    }

    pub(super) fn group(&self) -> &str {
        &self.group
    }

    pub(super) fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    /// Records the pin id of a message. A publisher may have sent the same header; the server's value is the last.
    pub(super) fn received(&mut self, headers: Option<&HeaderMap>) {
        if let Some(id) = headers.and_then(|headers| headers.get_last(header::NATS_PIN_ID)) {
            self.id = Some(id.as_str().to_owned());
        }
    }

    /// Forgets the id, because the server has pinned another replica.
    pub(super) fn lost(&mut self) {
        self.id = None;
    }

    /// Whether another replica is pinned, so that no messages are expected here.
    pub(super) fn is_elsewhere(&self, durable: &Info) -> bool {
        let group = durable.priority_groups.iter().find(|group| group.group == self.group);
        group.is_some_and(|group| group.pinned_client_id.is_some() && group.pinned_client_id != self.id)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn durable(policy: PriorityPolicy) -> Config {
        Config { priority_policy: policy, priority_groups: vec!["one".to_owned()], ..Config::default() }
    }

    #[test]
    fn only_a_pinned_consumer_has_a_pin_and_its_id_outlives_a_pull() {
        assert_eq!(Pin::wanted(&durable(PriorityPolicy::None), None), None);
        let mut pin = Pin::wanted(&durable(PriorityPolicy::PinnedClient), None).unwrap();
        assert_eq!((pin.group(), pin.id()), ("one", None));
        let mut headers = HeaderMap::new();
        headers.append(header::NATS_PIN_ID, "of a publisher");
        headers.append(header::NATS_PIN_ID, "of the server");
        pin.received(Some(&headers));
        pin.received(None);
        let next = Pin::wanted(&durable(PriorityPolicy::PinnedClient), Some(pin.clone())).unwrap();
        assert_eq!(next.id(), Some("of the server"));
        pin.lost();
        assert_eq!(pin.id(), None);
        let other = Config { priority_groups: vec!["two".to_owned()], ..durable(PriorityPolicy::PinnedClient) };
        assert_eq!(Pin::wanted(&other, Some(next)).unwrap().id(), None);
    }

    #[test]
    fn messages_go_elsewhere_while_the_server_has_chosen_another() {
        let info = |id: Option<&str>| -> Info {
            let delivered = json!({ "consumer_seq": 0, "stream_seq": 0 });
            serde_json::from_value(json!({
                "stream_name": "EVT", "name": "probe", "created": "2026-01-01T00:00:00Z",
                "config": { "ack_policy": "explicit", "deliver_policy": "all", "replay_policy": "instant" },
                "delivered": delivered, "ack_floor": delivered,
                "num_ack_pending": 0, "num_redelivered": 0, "num_waiting": 1, "num_pending": 9,
                "priority_groups": [{ "group": "one", "pinned_client_id": id }],
            }))
            .unwrap()
        };
        let standby = Pin::wanted(&durable(PriorityPolicy::PinnedClient), None).unwrap();
        let chosen = Pin { id: Some("ours".to_owned()), ..standby.clone() };
        assert!(standby.is_elsewhere(&info(Some("ours"))) && !chosen.is_elsewhere(&info(Some("ours"))));
        assert!(!standby.is_elsewhere(&info(None)), "no replica is pinned, and messages are pending");
    }
}
