//! Tells a service that is down from one that is only busy.

use std::time::Duration;

use client::broker::{ANSWER_WITHIN, Broker, RequestError};
use client::jetstream::ConsumerInfo;
use client::{STREAM, services};

/// How long to watch for pulls by an idle subscriber that answers no control requests.
const PULLS_WITHIN: Duration = Duration::from_secs(3);

/// Whether a service is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    /// It has given a sign of life, or NATS could not be asked.
    Running,
    /// No process of it is connected.
    Absent,
    /// A process is connected, but has neither answered nor acknowledged an event for a long time.
    Frozen,
}

/// Asks a service for the list of its endpoints, which needs no database and waits behind no other request.
pub(crate) async fn of(broker: &Broker, service: &str) -> Presence {
    let before = broker.consumer_info(STREAM, service).await;
    match broker.request(&format!("$SRV.INFO.{service}"), Vec::new()).await {
        Err(RequestError::NobodyListens(_)) => Presence::Absent,
        Err(RequestError::NoAnswer { .. }) => match (before, broker.consumer_info(STREAM, service).await) {
            (Ok(before), Ok(after)) if !has_acknowledged(&before, &after) => Presence::Frozen,
            (_, Err(error)) if error.is_not_found() => Presence::Frozen,
            _ => Presence::Running,
        },
        _ => Presence::Running,
    }
}

/// Whether the service of this consumer is down. One without control endpoints is if it does not pull for a long time.
pub(super) async fn is_down(broker: &Broker, consumer: &ConsumerInfo) -> bool {
    let service = &consumer.name;
    if services::should_answer(&consumer.config["metadata"]) {
        return of(broker, service).await != Presence::Running;
    }
    if consumer.num_waiting > 0 {
        return false;
    }
    // A subscriber that holds events is probably busy with them, so it gets as long as a request does.
    let pause = if consumer.num_ack_pending > 0 { ANSWER_WITHIN } else { PULLS_WITHIN };
    tokio::time::sleep(pause).await;
    let Ok(later) = broker.consumer_info(STREAM, service).await else { return false };
    let has_pulled = later.num_waiting > 0 || later.delivered.consumer_seq != consumer.delivered.consumer_seq;
    !has_pulled && !has_acknowledged(consumer, &later)
}

/// Deliveries show nothing here, because the server also serves the open pulls of a frozen process.
fn has_acknowledged(before: &ConsumerInfo, after: &ConsumerInfo) -> bool {
    after.ack_floor.consumer_seq > before.ack_floor.consumer_seq || after.num_ack_pending < before.num_ack_pending
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_acknowledgement_shows_that_a_silent_service_works() {
        let consumer = |delivered: u64, floor: u64, unacknowledged: u64| {
            let info = json!({
                "delivered": { "consumer_seq": delivered },
                "ack_floor": { "consumer_seq": floor },
                "num_ack_pending": unacknowledged,
            });
            serde_json::from_value::<ConsumerInfo>(info).unwrap()
        };
        for (after, expected, case) in [
            (consumer(10, 5, 5), false, "nothing has changed"),
            (consumer(20, 5, 15), false, "the server has served an open pull"),
            (consumer(90, 6, 84), true, "it falls behind, but works"),
            (consumer(10, 5, 1), true, "its oldest delivery fails, and it has handled the others"),
        ] {
            assert_eq!(has_acknowledged(&consumer(10, 5, 5), &after), expected, "{case}");
        }
    }
}
