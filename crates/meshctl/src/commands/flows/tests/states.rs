//! Tests of flow states, and of scanning a time window of the stream.

use flows::Kinds;
use project::catalogue::Catalogue;

use super::*;
use crate::commands::flows::scan::Window;
use flows::{FlowState, Since};

fn shop() -> Kinds {
    let Catalogue { services, flows } = Catalogue::read(&rig::checkout("events")).unwrap();
    Kinds::new(&services, &flows, [].into())
}

fn declined() -> SampleEvent {
    SampleEvent { event_type: "payments.payment_declined.v1", ..processed() }
}

fn reserved() -> SampleEvent {
    SampleEvent { event_type: "inventory.inventory_reserved.v1", emitter: "inventory/reserve-stock@1.0", ..failed() }
}

fn released() -> SampleEvent {
    SampleEvent { id: 9, event_type: "inventory.inventory_released.v1", key_sequence: 2, at_ms: 500, ..reserved() }
}

fn confirmed() -> SampleEvent {
    SampleEvent { event_type: "orders.order_confirmed.v1", ..cancelled() }
}

/// The state at `now_ms` of a flow with these events, in this order.
fn state(events: &[SampleEvent], now_ms: i64) -> FlowState {
    let stored: Vec<_> = (1..).zip(events).map(|(sequence, event)| event.stored(sequence, event.at_ms)).collect();
    let state = Timeline::of(ORDER, stored.clone(), &shop(), at(now_ms)).unwrap().state;
    assert_eq!(timeline_at(stored, now_ms).state, state, "without the catalogue");
    state
}

/// Steps are due after 30 s, the order after 120 s (`events/src/flow.rs`).
#[test]
fn the_state_follows_from_the_events_and_the_time() {
    use FlowState::{Cancelled, Compensating, Completed, Late, Running, Stuck};
    let cases: [(&str, Vec<SampleEvent>, i64, FlowState); 15] = [
        ("just placed", vec![created()], 1_000, Running),
        ("paid", vec![created(), processed()], 1_000, Running),
        ("paid, at the last moment", vec![created(), processed()], 30_041, Running),
        ("paid, and not reserved in time", vec![created(), processed()], 30_042, Late),
        ("the deadline is not over", vec![created()], 120_000, Late),
        ("the deadline is over", vec![created()], 120_001, Stuck),
        ("reserved", vec![created(), processed(), reserved()], 1_000, Running),
        ("confirmed", vec![created(), processed(), reserved(), confirmed()], 1_000, Completed),
        ("confirmed long ago", vec![created(), processed(), reserved(), confirmed()], 999_000, Completed),
        ("declined", vec![created(), declined()], 1_000, Compensating),
        ("declined and cancelled", vec![created(), declined(), cancelled()], 1_000, Cancelled),
        ("out of stock", vec![created(), processed(), failed()], 1_000, Compensating),
        ("cancelled, and the refund is owed", vec![created(), processed(), cancelled()], 1_000, Compensating),
        ("cancelled, and the refund is late", vec![created(), processed(), cancelled()], 31_000, Late),
        ("cancelled and refunded", vec![created(), processed(), refunded(), cancelled()], 1_000, Cancelled),
    ];
    for (name, events, now_ms, expected) in cases {
        assert_eq!(state(&events, now_ms), expected, "{name}");
    }
    // A reservation must be undone too, whatever preceded it.
    let events = [created(), processed(), reserved(), cancelled(), refunded()];
    assert_eq!(state(&events, 1_000), Compensating);
    let events = [created(), processed(), reserved(), cancelled(), refunded(), released()];
    assert_eq!(state(&events, 1_000), Cancelled);
}

#[test]
fn a_flow_without_its_entry_event_is_undeclared() {
    assert_eq!(state(&[processed()], 1_000), FlowState::Undeclared);
}

#[test]
fn a_scan_lists_flows_that_began_in_the_window_and_counts_others() {
    // The flow's id contains its start time.
    let id_ms = i64::try_from(envelope::ids::millis(ORDER)).unwrap();
    let before = at(id_ms - START_MS - 1);
    let after = at(id_ms - START_MS + 1);
    let flow = |event: SampleEvent| flows::Timeline::of(ORDER, vec![event.stored(1, 0)], &shop(), at(0)).unwrap();
    let window = |start| Window { start, is_whole_stream: false, expired_before: None };
    assert!(!window(after).begins_after(&flow(created()), &shop()));
    assert!(window(after).begins_after(&flow(processed()), &shop()));
    // The flow began in the window but its first event is missing: it is listed, not counted as earlier.
    assert!(!window(before).begins_after(&flow(processed()), &shop()));
    for (expired_before, is_lost) in [(None, false), (Some(before), false), (Some(after), true)] {
        let window = Window { start: before, is_whole_stream: true, expired_before };
        assert_eq!(window.has_lost_beginning_of(&flow(processed()), &shop()), is_lost);
    }
}

#[test]
fn since_accepts_durations_and_timestamps() {
    let now = at(0);
    let ago = |text: &str| now.unix_millis() - text.parse::<Since>().unwrap().before(now).unix_millis();
    assert_eq!([ago("90s"), ago("15m"), ago("2h"), ago("7d")], [90_000, 900_000, 7_200_000, 604_800_000]);
    let then: Since = "2026-01-31T09:29:59Z".parse().unwrap();
    assert_eq!(then.before(now), at(-1_000));
    for text in ["", "h", "2", "-2h", "2w", "yesterday", "1.5h", "2026-01-31", "ü"] {
        assert!(text.parse::<Since>().is_err(), "{text}");
    }
}

#[test]
fn without_a_time_in_the_id_the_first_event_decides_if_a_flow_is_older() {
    let flow_id = envelope::ids::flow("BK-1");
    let begun_earlier = |event: SampleEvent, is_whole_stream| {
        let mut event = event.stored(1, 0);
        event.metadata.correlation_id = flow_id;
        let window = Window { start: at(0), is_whole_stream, expired_before: None };
        let flow = flows::Timeline::of(flow_id, vec![event], &shop(), at(0)).unwrap();
        usize::from(window.begins_after(&flow, &shop()))
    };
    let later_request = || SampleEvent { cause: None, ..cancelled() };
    assert_eq!((begun_earlier(processed(), false), begun_earlier(later_request(), false)), (1, 1));
    assert_eq!((begun_earlier(processed(), true), begun_earlier(later_request(), true)), (0, 0));
    assert_eq!(begun_earlier(SampleEvent { event_type: "visas.visa_requested.v1", ..created() }, false), 0);
}
