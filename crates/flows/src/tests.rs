//! Tests flows with parts, in the shapes that users give them.

mod causes;
mod desk;
mod operator;
mod outlook;
mod rounds;
mod waits;

use std::time::Duration;

use envelope::{EventType, Metadata, Timestamp, ids};
use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::flow::{Flow, Step};
use serde_json::json;
use uuid::Uuid;

use crate::{FlowState, Kinds, RecordedEvent, Timeline};

/// The events of the order `o`. Each is known by its stream sequence, which is also its id and its time in seconds.
#[derive(Clone)]
struct Story(Vec<RecordedEvent>);

/// The cause of an event that has none.
const NONE: u64 = 0;
/// The entry event.
const PLACED: u64 = 1;

fn at(seconds: u64) -> Timestamp {
    Timestamp::from_offset(time::OffsetDateTime::UNIX_EPOCH + Duration::from_secs(seconds))
}

/// Steps are written `after [given] > expect ...`.
fn flow(steps: &[&str]) -> Flow {
    let step = |text: &&str| {
        let (openers, expect) = text.split_once(" > ").unwrap();
        let mut openers = openers.split(' ').map(str::to_owned);
        Step {
            after: openers.next().unwrap(),
            given: openers.next(),
            expect: expect.split(' ').map(str::to_owned).collect(),
            within: Duration::from_secs(30),
            owner: expect.split('.').next().unwrap().to_owned(),
        }
    };
    let terminal = vec!["shop.done".to_owned(), "shop.cancelled".to_owned()];
    Flow {
        name: "order".to_owned(),
        entry: "shop.placed".to_owned(),
        terminal,
        steps: steps.iter().map(step).collect(),
    }
}

impl Story {
    fn new() -> Self {
        let mut story = Self(Vec::new());
        story.add("shop.placed", "o", NONE);
        story
    }

    fn add(&mut self, name: &str, key: &str, cause: u64) -> u64 {
        let sequence = self.0.len() as u64 + 1;
        let event_type = format!("{name}.v1").parse::<EventType>().unwrap();
        let metadata = Metadata {
            id: Uuid::from_u128(sequence.into()),
            source: format!("urn:mesh:{}", event_type.domain),
            emitter: format!("{}/work@0", event_type.domain),
            event_type,
            time: at(sequence),
            key: key.to_owned(),
            revision: 1,
            correlation_id: ids::flow("o"),
            causation_id: (cause != NONE).then(|| Uuid::from_u128(cause.into())),
            sequence: 0,
            hops: 0,
            trace: None,
            occurrence_id: None,
            extensions: Vec::new(),
        };
        self.0.push(RecordedEvent::from_parts(sequence, at(sequence), metadata, b"{}"));
        sequence
    }

    fn schedule(&mut self, name: &str, key: &str, cause: u64) -> u64 {
        let sequence = self.add(name, key, cause);
        self.0.last_mut().unwrap().metadata.extensions.push(("ce-scheduled".to_owned(), "true".to_owned()));
        sequence
    }

    /// One event for each key, all caused by the entry.
    fn fan<const N: usize>(&mut self, name: &str, keys: [&str; N]) -> [u64; N] {
        keys.map(|key| self.add(name, key, PLACED))
    }

    fn timeline(&self, steps: &[&str], services: &[ServiceEntry]) -> Timeline {
        let kinds = Kinds::new(services, &[flow(steps)], [].into());
        Timeline::of(ids::flow("o"), self.0.clone(), &kinds, at(self.0.len() as u64)).unwrap()
    }

    /// How far one step has come.
    fn progress(&self, step: &str) -> String {
        let timeline = self.timeline(&[step], &[]);
        let whole = if timeline.expected.is_empty() { "closed" } else { "open" };
        timeline.parts().first().map_or(whole.to_owned(), ToString::to_string)
    }
}

const PARTS: [&str; 3] = ["o:a", "o:b", "o:c"];
const SHARED: [&str; 3] = ["o"; 3];
const PAY: &str = "shop.asked > bank.paid shop.cancelled";

#[test]
fn a_part_is_closed_by_the_answer_with_its_key_whatever_its_cause() {
    let mut story = Story::new();
    let [_, b, _] = story.fan("shop.asked", PARTS);
    story.add("bank.paid", "o:c", NONE);
    story.add("bank.paid", "o:c", NONE);
    assert_eq!(story.progress(PAY), "1 of 3 answered, open: o:a, o:b");
    story.add("bank.paid", "o:a", b);
    assert_eq!(story.progress(PAY), "2 of 3 answered, open: o:b");
    // The part was opened at second 3, and it is second 7.
    assert_eq!(story.timeline(&[PAY], &[]).expected[0].due_in_ms, 26_000);
    story.add("bank.paid", "o:b", PLACED);
    assert_eq!(story.progress(PAY), "closed");
}

#[test]
fn without_a_key_of_its_own_an_answer_closes_the_part_that_it_descends_from() {
    for (asked, paid, open) in [(SHARED, SHARED, "#2"), (PARTS, SHARED, "o:b"), (SHARED, ["p1", "p2", "p3"], "#2")] {
        let mut story = Story::new();
        let [a, _, c] = story.fan("shop.asked", asked);
        let sent = story.add("bank.sent", paid[2], c);
        story.add("bank.paid", paid[2], sent);
        assert!(story.progress(PAY).starts_with("1 of 3"), "{asked:?} {paid:?}");
        story.add("bank.paid", paid[0], a);
        story.add("bank.paid", paid[0], a);
        assert_eq!(story.progress(PAY), format!("2 of 3 answered, open: {open}"));
    }
}

#[test]
fn answers_that_name_no_part_are_counted_and_the_doubt_is_stated() {
    let mut story = Story::new();
    story.fan("shop.asked", SHARED);
    story.add("bank.paid", "o", NONE);
    story.add("bank.paid", "o", NONE);
    assert_eq!(story.progress(PAY), "2 of 3 answered, answers name no part, so presumably open: #3");
}

#[test]
fn a_step_that_opens_once_takes_any_answer_except_that_of_another_part() {
    let mut story = Story::new();
    story.add("bank.paid", "receipt-7", NONE);
    story.add("shop.asked", "o", PLACED);
    assert_eq!(story.progress(PAY), "closed");

    let mut story = Story::new();
    let [_, b, _] = story.fan("shop.asked", PARTS);
    let refused = story.add("sellers.refused", "o:b", b);
    story.add("mail.sent", "o:a", refused);
    assert_eq!(story.progress("sellers.refused > mail.sent"), "0 of 1 answered, open: o:b");
}

#[test]
fn a_cancellation_or_a_join_answers_all_parts_and_late_ones_too() {
    for keys in [PARTS, SHARED] {
        for whole in ["shop.cancelled", "shop.gathered"] {
            let mut story = Story::new();
            let [a, b, c] = story.fan("shop.asked", keys);
            story.add("sellers.accepted", keys[0], a);
            let last = story.add("sellers.accepted", keys[1], b);
            story.add(whole, "o", last);
            story.add("sellers.accepted", keys[2], c);
            assert_eq!(story.progress(&format!("sellers.accepted > {whole}")), "closed", "{keys:?} {whole}");
            assert_eq!(story.progress(&format!("shop.asked > bank.paid {whole}")), "closed", "{keys:?} {whole}");
        }
    }
}

#[test]
fn a_second_fan_out_after_a_join_is_counted_although_it_descends_from_one_part() {
    for (first, second) in [(SHARED, SHARED), (PARTS, PARTS), (PARTS, ["p1", "p2", "p3"])] {
        let mut story = Story::new();
        let asked = story.fan("shop.asked", first);
        let [.., last] = [0, 1, 2].map(|part| story.add("sellers.accepted", first[part], asked[part]));
        story.add("shop.payout", second[0], last);
        story.add("shop.payout", second[1], last);
        assert!(story.progress("sellers.accepted > shop.payout").starts_with("2 of 3"), "{first:?} {second:?}");
        story.add("shop.payout", second[2], last);
        assert_eq!(story.progress("sellers.accepted > shop.payout"), "closed");
    }
}

#[test]
fn a_step_after_all_is_closed_by_one_answer_with_any_key() {
    let mut story = Story::new();
    let [.., c] = story.fan("sellers.accepted", PARTS);
    let after_all = "sellers.accepted sellers.accepted > bank.invoiced";
    assert_eq!(story.progress(after_all), "open");
    story.add("bank.invoiced", "invoice-1", c);
    assert_eq!(story.progress(after_all), "closed");
    assert_eq!(story.progress("sellers.accepted > bank.invoiced"), "1 of 3 answered, open: o:a, o:b");
}

#[test]
fn an_event_about_a_part_answers_only_the_parts_nested_in_it() {
    let mut story = Story::new();
    let [a, b] = story.fan("shop.asked", ["a", "b"]);
    let lines = [("a1", a), ("a2", a), ("b1", b), ("b2", b)].map(|(key, to)| story.add("sellers.line", key, to));
    assert_eq!(story.progress("shop.asked > sellers.line"), "closed");
    story.add("depot.packed", "b1", lines[2]);
    story.add("sellers.withdrawn", "a", NONE);
    assert_eq!(story.progress("sellers.line > depot.packed sellers.withdrawn"), "3 of 4 answered, open: b2");
    assert_eq!(story.progress("sellers.line sellers.withdrawn > depot.freed"), "0 of 2 answered, open: a1, a2");
    // Two answers to one seller are none to the other.
    story.add("depot.packed", "b2", lines[3]);
    assert_eq!(story.progress("shop.asked > depot.packed"), "1 of 2 answered, open: a");
}

#[test]
fn a_step_with_given_opens_for_each_part_whichever_event_comes_first_in_it() {
    for keys in [PARTS, SHARED] {
        let mut story = Story::new();
        let [.., c] = story.fan("bank.paid", keys);
        let cancelled = story.add("shop.cancelled", "o", c);
        story.add("bank.reversed", keys[0], cancelled);
        story.add("bank.reversed", keys[2], cancelled);
        for step in ["bank.paid shop.cancelled > bank.reversed", "shop.cancelled bank.paid > bank.reversed"] {
            assert!(story.progress(step).starts_with("2 of 3"), "{keys:?} {step}: {}", story.progress(step));
        }
    }
    for keys in [PARTS, SHARED] {
        let mut story = Story::new();
        let [_, b, _] = story.fan("shop.asked", keys);
        let failed = story.add("bank.failed", keys[1], b);
        story.add("mail.sent", keys[1], failed);
        assert_eq!(story.progress("shop.asked bank.failed > mail.sent"), "closed", "only one part has failed");
    }
    let mut story = Story::new();
    let verified = story.add("bank.verified", "o", NONE);
    story.add("shop.activated", "o", verified);
    story.add("bank.verified", "o", NONE);
    assert_eq!(story.progress("shop.placed bank.verified > shop.activated"), "closed");
}

#[test]
fn a_repeated_event_needs_another_answer_unless_it_retries_the_first() {
    let mut story = Story::new();
    let first = story.add("shop.asked", "o", NONE);
    let mut retried = story.clone();
    story.add("bank.paid", "o", first);
    story.add("shop.asked", "o", NONE);
    assert_eq!(story.progress(PAY), "1 of 2 answered, open: #2");

    let again = retried.schedule("shop.asked", "o", first);
    retried.add("bank.paid", "o", again);
    assert_eq!(retried.progress(PAY), "closed");
    let renewal = retried.schedule("shop.asked", "o", again);
    assert_eq!(retried.progress(PAY), "2 of 3 answered, open: #3");
    retried.add("shop.done", "o", renewal);
    assert_eq!(retried.progress(PAY), "closed", "a renewal is owed nothing after the end");

    let mut story = Story::new();
    let done = story.add("shop.done", "o", PLACED);
    let [a, ..] = PARTS.map(|key| story.schedule("shop.asked", key, done));
    story.add("bank.paid", "o:a", a);
    assert_eq!(story.progress(PAY), "1 of 3 answered, open: o:b, o:c", "the timers of parts are no renewals");
}

#[test]
fn a_cancelled_flow_owes_the_undo_of_each_effect_without_a_declared_step() {
    let services: Vec<ServiceEntry> = serde_json::from_value(json!([
        { "service": "shop", "reactions": [], "facts": [{ "type": "shop.cancelled.v1", "revision": 1, "outcome": ["failure", "end"] }] },
        { "service": "bank", "reactions": [], "facts": [
            { "type": "bank.paid.v1", "revision": 1, "outcome": ["effect"], "undone_by": "bank.reversed" },
        ] },
    ]))
    .unwrap();
    let mut story = Story::new();
    story.fan("bank.paid", PARTS);
    let mut done = story.clone();
    done.add("shop.done", "o", PLACED);
    assert_eq!(done.timeline(&[], &services).state, FlowState::Completed);

    let cancelled = story.add("shop.cancelled", "o", NONE);
    for key in ["o:a", "o:c", "o:c"] {
        story.add("bank.reversed", key, cancelled);
    }
    let timeline = story.timeline(&[], &services);
    assert_eq!((timeline.state, timeline.is_undone("bank.paid", "bank.reversed")), (FlowState::Compensating, false));
    assert_eq!(timeline.parts()[0].to_string(), "2 of 3 answered, open: o:b");
    let mut kept = story.clone();
    kept.add("bank.kept", "o:b", cancelled);
    assert!(kept.timeline(&["bank.paid shop.cancelled > bank.reversed bank.kept"], &services).finished);
    story.add("bank.reversed", "o:b", cancelled);
    assert_eq!(story.timeline(&[], &services).state, FlowState::Cancelled);
}

/// An order whose parts are all asked, and all paid but the second.
fn wide(parts: u64, key: fn(u64) -> String) -> Story {
    let mut story = Story::new();
    let asked = Vec::from_iter((0..parts).map(|part| (key(part), story.add("shop.asked", &key(part), PLACED))));
    for (key, cause) in asked.iter().filter(|(_, asked)| *asked != 3) {
        story.add("bank.paid", key, *cause);
    }
    story
}

#[test]
fn the_text_names_keys_and_folds_like_events_except_the_open_part() {
    let expected = "\
order o: not finished after 9000 ms, 10 events

     +0 ms  shop  Placed                          work
  +1000 ms  shop    Asked x 4   [o:0 and 3 more]  work, because of Placed, the last at +5000 ms
  +2000 ms  shop    Asked       [o:1]             work, because of Placed
  +6000 ms  bank      Paid x 4  [o:0 and 3 more]  work, because of Asked, the last at +9000 ms

still expected:
  bank owes Paid or Cancelled, because of Asked; 4 of 5 answered, open: o:1; due in 23.0 s
";
    assert_eq!(wide(5, |part| format!("o:{part}")).timeline(&[PAY], &[]).to_string(), expected);
}

#[test]
fn a_further_key_of_a_request_lacks_no_cause_but_a_first_reaction_does() {
    let first = Uuid::from_u128(99);
    for (ordinal, anomalies) in [(1, 0), (5_000, 0), (0, 1)] {
        let mut story = Story::new();
        let event = story.last();
        event.id = ids::derive(first, &event.emitter, ordinal);
        event.causation_id = Some(first);
        event.hops = 1;
        assert_eq!(story.timeline(&[], &[]).anomalies.len(), anomalies, "{ordinal}");
    }
}
