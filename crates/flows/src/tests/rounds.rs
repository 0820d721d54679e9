//! Tests timelines that go on after an end, have several rounds, are linked to others, or have an operator's act.

use protocol::act;
use sagamesh_contracts::Roles;

use super::desk::{kinds, order, roles, services};
use super::*;
use crate::Outline;
use crate::links::Links;

const DONE: [&str; 5] = ["seats.held", "shop.billed", "bank.opened", "bank.paid", "shop.done"];
const CANCELLED: [&str; 2] = ["shop.withdrawn", "shop.cancelled"];
const REOPENED: [&str; 3] = ["shop.reopened", "shop.billed", "bank.opened"];

/// The names of a flow's events after its entry, in several pieces.
type Stages<'a> = &'a [&'a [&'a str]];

/// The timeline, which the flow's outline has to agree with.
fn agreed(story: &Story, kinds: &Kinds, second: u64) -> Timeline {
    let own = Vec::from_iter(story.0.iter().filter(|it| it.metadata.correlation_id == ids::flow("o")).cloned());
    let mut outline = Outline::default();
    outline.add(&[], &own);
    let milestones = outline.milestones();
    let mut sample = story.0.clone();
    sample.retain(|it| milestones.contains(&it.stream_sequence) || !own.contains(it));
    let outlined = outline.timeline(ids::flow("o"), sample, kinds, at(second)).unwrap();
    let timeline = story.at(second, kinds);
    let essence = |flow: &Timeline| (flow.state, flow.ended_with.clone(), flow.anomalies.clone(), flow.duration_ms);
    assert_eq!(essence(&outlined), essence(&timeline));
    timeline
}

#[test]
fn an_entry_event_needs_no_declaration() {
    let timeline = order(&DONE).at(20, &kinds(&[], &Roles::default()));
    assert_eq!((timeline.kind.as_deref(), timeline.state), (Some("placed"), FlowState::Completed));

    let entry = |name: &str| json!({ "type": name, "revision": 1, "outcome": ["entry"] });
    let events = ["a.trip_requested.v1", "a.order_placed.v1", "a.order_imported.v1"].map(entry);
    let service = serde_json::from_value(json!({ "service": "a", "facts": events, "reactions": [] })).unwrap();
    let kinds = Kinds::new(&[service], &[], [].into());
    assert_eq!(Vec::from_iter(kinds.flows().map(|flow| &flow.name)), ["a.order_imported", "a.order_placed", "trip"]);
}

#[test]
fn events_that_are_expected_after_an_end_are_no_anomaly_and_may_reopen_the_flow() {
    use FlowState::{Cancelled, Completed, Running};
    let paid = ["bank.paid", "shop.done"];
    let cases: [(Stages<'_>, FlowState, &[&str]); 6] = [
        (&[&DONE, &["bank.refunded"]], Completed, &["shop.done"]),
        (&[&CANCELLED, &REOPENED[..1]], Running, &[]),
        (&[&CANCELLED, &REOPENED], Running, &[]),
        (&[&CANCELLED, &REOPENED, &paid], Completed, &["shop.done"]),
        (&[&DONE, &REOPENED, &paid], Completed, &["shop.done"]),
        // The effects of the round that succeeded may stay.
        (&[&DONE, &REOPENED, &CANCELLED], Cancelled, &["shop.cancelled"]),
    ];
    for (names, state, ends) in cases {
        let timeline = agreed(&order(&names.concat()), &kinds(&[], &roles()), 20);
        assert_eq!((timeline.state, &timeline.anomalies[..]), (state, &[][..]), "{names:?}");
        assert_eq!(
            (timeline.ended_with, timeline.finished),
            (Vec::from_iter(ends.iter().map(|&end| end.to_owned())), state != Running)
        );
    }
}

#[test]
fn a_second_end_is_an_anomaly_unless_something_allows_it() {
    let anomalies =
        |names: Stages<'_>, roles: &Roles| agreed(&order(&names.concat()), &kinds(&[], roles), 20).anomalies;
    let both = ["it ended in more than one way: Done, Cancelled"];
    assert_eq!(anomalies(&[&DONE, &["bank.refunded"], &CANCELLED], &roles()), both);
    assert_eq!(anomalies(&[&DONE, &REOPENED, &CANCELLED], &Roles::default()), both);
    assert_eq!(anomalies(&[&DONE, &REOPENED, &["shop.done"; 2]], &roles()), ["it ended 3 times with Done"]);
    let mut refundable = roles();
    refundable.after_end.insert("shop.cancelled".to_owned());
    assert_eq!(anomalies(&[&DONE, &CANCELLED, &CANCELLED], &refundable), [""; 0]);
}

#[test]
fn a_deadline_runs_from_the_reopening_and_not_for_a_late_undo() {
    let kinds = kinds(&[flow(&["shop.placed > shop.done shop.cancelled"])], &roles());
    let mut story = order(&[&CANCELLED[..], &REOPENED[..1]].concat());
    story.last().time = at(1_000);
    assert_eq!(story.at(1_030, &kinds).state, FlowState::Running);
    assert_eq!(story.at(1_020, &kinds).next_change_in_ms(&kinds, at(1_020)), Some(10_001));
    assert_eq!(story.at(1_031, &kinds).state, FlowState::Stuck);

    let mut story = order(&[&CANCELLED[..], &["bank.paid"]].concat());
    story.last().time = at(1_000);
    assert_eq!(story.at(1_030, &kinds).state, FlowState::Compensating);
    assert_eq!(story.at(1_020, &kinds).next_change_in_ms(&kinds, at(1_020)), Some(10_001));
    assert_eq!(story.at(1_031, &kinds).state, FlowState::Stuck);
}

#[test]
fn a_setback_for_each_part_does_not_multiply_the_undos() {
    let steps = ["shop.unneeded > seats.freed bank.refunded"];
    let mut services = services();
    let unneeded = json!({ "type": "shop.unneeded.v1", "revision": 1, "outcome": ["note"] });
    services[0].events.push(serde_json::from_value(unneeded).unwrap());
    for keys in [["o:a", "o:b"], ["o", "o"]] {
        let mut story = Story::new();
        story.add("seats.held", keys[0], PLACED);
        story.add("bank.paid", keys[1], PLACED);
        let cancelled = story.add("shop.cancelled", "o", NONE);
        for (undo, key) in ["seats.freed", "bank.refunded"].into_iter().zip(keys) {
            assert!(!story.timeline(&steps, &services).finished);
            let unneeded = story.add("shop.unneeded", key, cancelled);
            story.add(undo, key, unneeded);
        }
        let timeline = story.timeline(&steps, &services);
        assert_eq!((timeline.state, timeline.expected), (FlowState::Cancelled, vec![]), "{keys:?}");
    }
}

#[test]
fn the_votes_of_each_round_are_folded_below_its_start() {
    for voters in [["a", "b", "c", "d"], ["o"; 4]] {
        let mut story = Story::new();
        for _ in 0..2 {
            let round = story.add("shop.round", "o", PLACED);
            for voter in voters {
                story.add("jury.vote", voter, round);
            }
        }
        let text = story.timeline(&[], &[]).to_string();
        let names = Vec::from_iter(text.lines().skip(2).map(|line| line.split_whitespace().nth(3).unwrap()));
        assert_eq!(names, ["Placed", "Round", "Vote", "Round", "Vote"], "{text}");
        assert_eq!(text.matches("Vote x 4").count(), 2, "{text}");
    }
}

#[test]
fn a_linked_flow_lacks_neither_its_cause_nor_the_numbers_that_other_flows_have() {
    let kinds = kinds(&[], &roles());
    let mut story = Story(Vec::new());
    let events = [("shop.placed", "first", NONE, "first"), ("shop.placed", "o", 1, "first")];
    let more = [("shop.commented", "o", NONE, "concert"), ("shop.done", "o", NONE, "o")];
    for (number, (name, key, cause, flow)) in (0..).zip(events.into_iter().chain(more)) {
        story.add(name, key, cause);
        story.last().correlation_id = ids::flow(flow);
        story.last().sequence = number;
    }
    let mut links = Links::default();
    for event in &mut story.0 {
        links.relabel(&kinds, &mut event.metadata);
        *event = event.clone().without_body();
    }
    let timeline = agreed(&story, &kinds, 20);
    assert_eq!((timeline.events.len(), &timeline.anomalies[..]), (2, &[][..]));
    assert!(timeline.to_string().contains("because of an event of another flow"), "{timeline}");
    story.0.remove(2);
    assert_eq!(agreed(&story, &kinds, 20).anomalies, ["event number 2 of shop is not in the stream"]);
}

#[test]
fn the_start_of_another_flow_answers_a_step() {
    let kinds = kinds(&[flow(&["shop.done > depot.requested"])], &roles());
    let mut story = order(&DONE);
    assert!(!story.at(20, &kinds).finished);
    story.add("depot.requested", "parcel", 6);
    story.last().correlation_id = ids::flow("parcel");
    assert!(story.at(20, &kinds).finished);
}

#[test]
fn the_record_of_an_act_changes_nothing_but_the_text() {
    let kinds = kinds(&[], &roles());
    let mut story = order(&DONE);
    let before = story.at(20, &kinds);
    story.add(&format!("shop.{}", act::EVENT), "act-1", NONE);
    story.last().emitter = format!("shop/{}@0", act::EMITTER);
    let done = json!({
        "mesh.did": "published", "mesh.event": "shop.commented", "mesh.key": "o", "mesh.event_id": Uuid::nil(),
    });
    story.0.last_mut().unwrap().data = json!({ "mesh.who": "ann", "mesh.because": "T-9", "mesh.act": done });
    let timeline = agreed(&story, &kinds, 20);
    let text = timeline.to_string();
    assert_eq!(text.lines().next(), before.to_string().lines().next());
    assert!(text.contains("(operator)") && text.contains("ann published Commented") && text.contains("T-9"), "{text}");
    assert_eq!(Timeline { events: before.events.clone(), ..timeline }, before);
}
