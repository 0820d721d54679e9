//! The rules of a [`Join`] hold in every order of its calls, and its limit is refused clearly.

use std::collections::BTreeSet;

use Input::{Cancel, Compensate, Done, Refused, Start};
use proptest::prelude::*;
use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use sagamesh::{DeadReason, Verdict};
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::sagas::added;
use crate::fixtures::sagas::events::{Added, Summed};
use crate::probe::service;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Input {
    Start,
    Done(u8),
    Refused(u8),
    Cancel,
    Compensate,
}

/// Everything that a join has decided, with repetitions.
#[derive(Debug, Default, PartialEq)]
struct Total {
    asked: Vec<u8>,
    completed: usize,
    failed: usize,
    undone: Vec<u8>,
    unknown: BTreeSet<u8>,
}

/// The decisions that a join of the parts below `parts` owes after `inputs`. They are derived from the whole history, with no state.
fn expected(parts: u8, inputs: &[Input]) -> Total {
    let has = |end: usize, input| inputs[..end].contains(&input);
    let first = |holds: &dyn Fn(usize) -> bool| (1..=inputs.len()).find(|end| holds(*end));
    let started = first(&|end| has(end, Start));
    let all_done = first(&|end| has(end, Start) && (0..parts).all(|part| has(end, Done(part))));
    let is_refused = |end| has(end, Start) && (0..parts).any(|part| has(end, Refused(part)));
    let stopped = first(&|end| is_refused(end) || has(end, Cancel) || has(end, Compensate));
    let completed = all_done.is_some_and(|done| stopped.is_none_or(|stopped| done < stopped));
    let failed = if completed { inputs.contains(&Compensate) } else { stopped.is_some() };
    let asks = started.filter(|started| stopped.is_none_or(|stopped| *started < stopped));
    let is_unknown =
        |part: &u8| started.is_some() && (inputs.contains(&Done(*part)) || inputs.contains(&Refused(*part)));
    Total {
        asked: (0..parts).filter(|part| asks.is_some_and(|end| !has(end, Done(*part)))).collect(),
        completed: completed.into(),
        failed: failed.into(),
        undone: (0..parts).filter(|part| failed && started.is_some() && inputs.contains(&Done(*part))).collect(),
        unknown: (parts..=u8::MAX).take(4).filter(is_unknown).collect(),
    }
}

/// Applies the last of `inputs`, and compares all decisions so far.
fn apply(parts: u8, inputs: &[Input], join: &mut Join<u8>, before: &Total) -> Total {
    let decision = match *inputs.last().unwrap() {
        Start => join.start(0..parts).unwrap(),
        Done(part) => join.done(part),
        Refused(part) => join.refused(part),
        Cancel => join.cancel(),
        Compensate => join.compensate(),
    };
    let mut total = Total {
        asked: [&before.asked[..], &decision.ask].concat(),
        completed: before.completed + usize::from(decision.completed),
        failed: before.failed + usize::from(decision.failed),
        undone: [&before.undone[..], &decision.undo].concat(),
        unknown: before.unknown.iter().chain(&decision.unknown).copied().collect(),
    };
    total.undone.sort_unstable();
    assert_eq!(total, expected(parts, inputs), "{parts} parts, {inputs:?}");
    assert_eq!((join.has_failed(), join.has_ended()), (total.failed > 0, total.failed + total.completed > 0));
    total
}

/// Tries every continuation, of up to `more` inputs. Part number `parts` is unknown.
fn every_continuation(parts: u8, inputs: &mut Vec<Input>, join: &Join<u8>, total: &Total, more: usize) {
    let answers = (0..=parts).flat_map(|part| [Done(part), Refused(part)]);
    for input in answers.chain([Start, Cancel, Compensate]).filter(|_| more > 0) {
        let mut join = join.clone();
        inputs.push(input);
        let total = apply(parts, inputs, &mut join, total);
        every_continuation(parts, inputs, &join, &total, more - 1);
        inputs.pop();
    }
}

#[test]
fn every_sequence_of_five_calls_decides_as_stated() {
    for parts in 0..=2 {
        every_continuation(parts, &mut Vec::new(), &Join::default(), &Total::default(), 5);
    }
}

/// Up to eight parts, which mostly are all done, among other inputs and in any order.
fn histories() -> impl Strategy<Value = (u8, Vec<Input>)> {
    (0..=8_u8).prop_flat_map(|parts| {
        let part = 0..parts + 2;
        let other = prop_oneof![
            4 => part.clone().prop_map(Done),
            1 => part.prop_map(Refused),
            2 => prop::sample::select(&[Start, Cancel, Compensate][..]),
        ];
        let inputs = prop::collection::vec(other, 0..6)
            .prop_map(move |others| Vec::from_iter((0..parts).map(Done).chain([Start]).chain(others)));
        (Just(parts), inputs.prop_shuffle())
    })
}

proptest! {
    #[test]
    fn a_stored_join_decides_as_stated_in_any_order((parts, inputs) in histories()) {
        let mut join = Join::default();
        let mut total = Total::default();
        for end in 1..=inputs.len() {
            total = apply(parts, &inputs[..end], &mut join, &total);
            join = serde_json::from_value(json!(join)).unwrap();
        }
    }
}

/// Stored states have this form, which the documentation of `Join` describes.
#[test]
fn the_stored_form_is_frozen_and_the_parts_are_given_once() {
    let mut join = Join::<String>::default();
    assert_eq!(json!(join), json!({ "status": "open", "waiting": null, "done": [], "refused": [] }));
    assert_eq!(join.start(["d", "c", "b", "a", "a"]).unwrap().ask, ["a", "b", "c", "d"]);
    _ = (join.done("c"), join.done("a"));
    assert_eq!(join.refused("b").undo, ["a", "c"]);
    assert_eq!(json!(join), json!({ "status": "failed", "waiting": ["d"], "done": ["a", "c"], "refused": ["b"] }));
    assert!(join.start(["a"]).unwrap_err().to_string().contains("has other parts already"));
    assert_eq!(json!(join.parts()), json!(["a", "b", "c", "d"]));
}

/// Two joins of as many UUIDs as an event's text says.
#[derive(Default, Serialize, Deserialize)]
struct Shards(Join<Uuid>, Join<Uuid>);

#[saga("shards", key = account)]
impl Shards {
    #[step(Added { text, .. } => self.0.start((0..text.parse().or_reject()?).map(Uuid::from_u128))?, publishes![Summed])]
    fn split(&mut self, effects: &mut Effects, _: String, decision: Decision<Uuid>) -> Result<(), Failure> {
        let second = self.1.start(decision.ask)?;
        effects.publish(Summed { trip_id: Uuid::max(), bytes: second.ask.len().try_into()? });
        Ok(())
    }
}

#[tokio::test]
async fn two_joins_of_a_thousand_parts_are_stored_and_one_more_part_is_refused() {
    let (_database, bed) = TestBed::start(service().saga::<Shards>()).await.unwrap();
    assert_eq!(bed.deliver(&added(1, "a", "1000")).await.unwrap()[0].1, Verdict::Handled);
    assert_eq!(Shards::load(bed.pool(), "a").await.unwrap().unwrap().1.waiting().count(), 1_000);

    assert_eq!(bed.deliver(&added(2, "b", "1001")).await.unwrap()[0].1, Verdict::Dead(DeadReason::Rejected));
    let detail: String = sqlx::query_scalar("select detail from mesh.dead_letter").fetch_one(bed.pool()).await.unwrap();
    assert!(detail.starts_with("the join has 1001 parts, and the limit is 1000"), "{detail}");
}
