//! Tests the classification of events that the stream lacks.

use uuid::Uuid;

use super::*;
use crate::nats::stream::stream_of;

const CREATED: OffsetDateTime = OffsetDateTime::UNIX_EPOCH;

fn sent(stream_sequence: i64, stream_created: OffsetDateTime) -> Sent {
    Sent { event_id: Uuid::nil(), sent_at: CREATED, stream_created, stream_sequence, key_version: 1 }
}

#[test]
fn sequences_outside_the_stream_need_no_lookup() {
    let state = stream_of(10, 20);
    let young = CREATED;
    let old = CREATED + time::Duration::SECOND;
    let other = CREATED + time::Duration::SECOND;
    assert_eq!(judge(state, young, &sent(21, CREATED)), Some(false), "beyond the end of the stream");
    assert_eq!(judge(state, old, &sent(9, CREATED)), Some(true), "expired, which is no loss");
    assert_eq!(judge(state, young, &sent(9, CREATED)), Some(false), "removed before its expiry");
    let full = StreamState { only_ages: false, ..state };
    assert_eq!(
        judge(full, young, &sent(9, CREATED)),
        Some(true),
        "evicted for space: republishing it would evict another"
    );
    for expired in [young, old] {
        assert_eq!(judge(state, expired, &sent(9, other)), Some(false), "a sequence of another stream");
        for sequence in [10, 20] {
            assert_eq!(judge(state, expired, &sent(sequence, CREATED)), None);
            assert_eq!(
                judge(state, expired, &sent(sequence, other)),
                None,
                "a stream that was restored under another date"
            );
        }
    }
}
