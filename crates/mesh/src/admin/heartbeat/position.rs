//! Reads the service's position in the stream from the server. The position covers all replicas.
//!
//! The acknowledgement floor of the durable consumer is the only watermark that stays correct with lanes, redeliveries and
//! several replicas. The server advances it past a message only when that message and all earlier ones are acknowledged, and a
//! service acknowledges only settled or dead-lettered deliveries. `max_deliver` is unlimited, which start-up verifies, so no
//! message below the floor was dropped. One request a second is cheap; a watermark of our own would need every replica's view.

use std::time::Duration;

use crate::base::clock::Clock;
use crate::nats::replies::ConsumerInfo;
use crate::nats::stream::Stream;

/// How long a heartbeat waits for the consumer info.
const ANSWER_WITHIN: Duration = Duration::from_millis(600);

/// The state of the durable consumer, as a heartbeat reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReportedPosition {
    /// Every message that matches the consumer's filters is acknowledged up to this stream sequence.
    pub(super) watermark: u64,
    /// Messages that were not delivered yet.
    pub(super) pending: u64,
    /// Messages that were delivered and are not acknowledged, to any replica.
    pub(super) unacknowledged: u64,
    /// This process's clock minus the server's, accurate to half a round trip; `None` if the server sends no timestamp.
    pub(super) clock_offset_ms: Option<i64>,
}

/// Fetches the position of the durable consumer; `None` if there is none, or the request fails.
pub(super) async fn fetch(stream: &Stream, clock: &dyn Clock) -> Option<ReportedPosition> {
    let asked_at = clock.now().unix_millis();
    let Ok(Ok(Some(info))) = tokio::time::timeout(ANSWER_WITHIN, stream.consumer()).await else { return None };
    Some(ReportedPosition::of(&info, asked_at, clock.now().unix_millis()))
}

impl ReportedPosition {
    fn of(info: &ConsumerInfo, asked_at: i64, answered_at: i64) -> Self {
        let server_ms = info.ts.and_then(|server| i64::try_from(server.unix_timestamp_nanos() / 1_000_000).ok());
        Self {
            watermark: info.ack_floor.stream_seq,
            pending: info.num_pending,
            unacknowledged: info.num_ack_pending,
            clock_offset_ms: server_ms.map(|server| asked_at.midpoint(answered_at) - server),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_is_the_watermark_and_half_a_round_trip_is_taken_off_the_offset() {
        let answer = br#"{"type":"io.nats.jetstream.api.v1.consumer_info_response","stream_name":"EVT","name":"orders",
            "created":"2026-01-01T00:00:00Z","config":{},
            "delivered":{"consumer_seq":9,"stream_seq":40},"ack_floor":{"consumer_seq":6,"stream_seq":31},
            "num_ack_pending":3,"num_redelivered":1,"num_waiting":1,"num_pending":2,"ts":"2026-01-31T09:30:00.5Z"}"#;
        // 2026-01-31T09:30:00Z
        let start = 1_769_851_800_000;
        let position = ReportedPosition::of(&serde_json::from_slice(answer).unwrap(), start + 490, start + 530);
        assert_eq!(
            position,
            ReportedPosition { watermark: 31, pending: 2, unacknowledged: 3, clock_offset_ms: Some(10) }
        );
    }
}
