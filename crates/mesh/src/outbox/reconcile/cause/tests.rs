//! Tests the decision to compare the outbox with the stream.

use time::OffsetDateTime;

use super::*;
use crate::nats::stream::stream_of;

const CREATED: OffsetDateTime = OffsetDateTime::UNIX_EPOCH;

fn at(seconds: i64) -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH + time::Duration::seconds(seconds)
}

fn stream(last_sequence: u64) -> StreamState {
    stream_of(1, last_sequence)
}

/// A comparison from second 100 to second 110, of a stream that ended at 50; it is second 130.
fn compared() -> Reconciliation {
    Reconciliation {
        stream_created: Some(CREATED),
        last_sequence: Some(50),
        started_at: Some(at(100)),
        finished_at: Some(at(110)),
        now: at(130),
        ..never(at(130))
    }
}

const QUIET: Moment = Moment {
    has_compared: true,
    has_reconnected: false,
    pause: None,
    again_after: None,
    every: Duration::from_secs(300),
};

#[test]
fn nothing_is_due_while_nothing_has_happened() {
    assert_eq!(due(&compared(), stream(50), QUIET), None);
    assert_eq!(due(&compared(), stream(51), QUIET), None);
}

#[test]
fn each_sign_of_a_loss_is_a_cause() {
    let replaced = StreamState { created: at(1), ..stream(60) };
    let asked = Reconciliation { requested_at: Some(at(101)), ..compared() };
    let new_here = Moment { has_compared: false, ..QUIET };
    let reconnected = Moment { has_reconnected: true, ..QUIET };
    let cases = [
        (due(&compared(), stream(49), QUIET), Cause::SequenceFell),
        (due(&compared(), replaced, QUIET), Cause::StreamReplaced),
        (due(&asked, stream(50), QUIET), Cause::Request),
        (due(&compared(), stream(50), new_here), Cause::Start),
        (due(&compared(), stream(50), reconnected), Cause::Reconnect),
    ];
    for (found, expected) in cases {
        assert_eq!(found, Some(expected));
        assert!(expected.is_suspicious(), "{expected:?}");
    }
}

#[test]
fn the_schedule_counts_from_the_end_of_the_last_comparison() {
    let late = Reconciliation { now: at(410), ..compared() };
    assert_eq!(due(&late, stream(50), QUIET), Some(Cause::Schedule));
    let early = Reconciliation { now: at(409), ..compared() };
    assert_eq!(due(&early, stream(50), QUIET), None);
    assert!(!Cause::Schedule.is_suspicious());
}

#[test]
fn a_clock_that_was_set_back_delays_nothing() {
    let before = Reconciliation { now: at(-3_600), ..compared() };
    assert_eq!(due(&before, stream(50), QUIET), Some(Cause::Schedule));
    let failed = Moment { pause: Some(Duration::from_secs(20)), ..QUIET };
    assert_eq!(due(&before, stream(49), failed), Some(Cause::SequenceFell));
}

#[test]
fn republished_events_are_rechecked_without_delaying_other_causes() {
    let again = Moment { again_after: Some(Duration::from_secs(20)), ..QUIET };
    assert_eq!(due(&compared(), stream(50), again), Some(Cause::Again));
    let early = Reconciliation { now: at(129), ..compared() };
    assert_eq!(due(&early, stream(50), again), None);
    assert_eq!(due(&early, stream(49), again), Some(Cause::SequenceFell));
}

#[test]
fn a_comparison_that_failed_is_repeated_after_a_pause_whatever_the_cause() {
    let failed = Moment { has_compared: false, pause: Some(Duration::from_secs(21)), ..QUIET };
    let asked = Reconciliation { requested_at: Some(at(111)), ..compared() };
    assert_eq!(due(&asked, stream(49), failed), None);
    let later = Reconciliation { now: at(131), ..asked };
    assert_eq!(due(&later, stream(49), failed), Some(Cause::Request));
    let scheduled = Moment { pause: Some(Duration::from_secs(20)), ..QUIET };
    assert_eq!(due(&compared(), stream(50), scheduled), Some(Cause::Again));
}

/// Before the first comparison.
fn never(now: OffsetDateTime) -> Reconciliation {
    Reconciliation {
        state: "never".to_owned(),
        requested_at: None,
        verified_at: None,
        verified_seconds_ago: None,
        stream_created: None,
        last_sequence: None,
        cause: None,
        started_at: None,
        finished_at: None,
        checked: 0,
        lost: 0,
        republished: 0,
        republished_total: 0,
        error: None,
        now,
    }
}
