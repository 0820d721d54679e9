//! Tests the search on joins that are larger than those of the simulation.

use std::collections::BTreeSet;
use std::sync::Mutex;

use futures_util::FutureExt;
use uuid::Uuid;

use crate::recovery::{Handler, Lost, LostStep, Missed, Rehearsed, Standing, Work, redo};

/// A join whose answers have the sequences from 1 on. The delivery after them fails it, and undoes the parts that are counted.
#[derive(Default)]
struct Failing {
    undone: BTreeSet<u64>,
    counted: Mutex<BTreeSet<u64>>,
    has_failed: Mutex<bool>,
    rehearsals: Mutex<usize>,
}

impl Work for Failing {
    type Error = ();
    type State = BTreeSet<u64>;

    async fn repeat(&self, _: &LostStep) -> Result<Result<(), String>, ()> {
        let is_same = *self.counted.lock().unwrap() == self.undone;
        *self.has_failed.lock().unwrap() = is_same;
        Ok(if is_same { Ok(()) } else { Err("undoes other parts".to_owned()) })
    }

    async fn handle_quietly(&self, missed: &Missed) -> Result<bool, ()> {
        Ok(!*self.has_failed.lock().unwrap() && self.counted.lock().unwrap().insert(missed.sequence))
    }

    async fn rehearse(
        &self,
        missed: &Missed,
        found: Option<&Self::State>,
        sequences: &[u64],
    ) -> Result<Option<Rehearsed<Self::State>>, ()> {
        *self.rehearsals.lock().unwrap() += 1;
        let mut left = found.cloned().unwrap_or_default();
        let differences = if sequences.is_empty() { 0 } else { left.symmetric_difference(&self.undone).count() };
        left.insert(missed.sequence);
        Ok(Some(Rehearsed { left, repeats: differences == 0, differences }))
    }

    async fn release(&self, _: i64) -> Result<(), ()> {
        Ok(())
    }

    async fn hold(&self, _: &LostStep, _: &str) -> Result<(), ()> {
        Err(())
    }
}

/// Recovers a join of which the answers `retried` had not been counted. Returns the answers that are left, and the rehearsals.
fn recover(parts: u64, retried: &[u64], undo_key: fn(u64) -> String) -> (Vec<u64>, usize) {
    let id = |sequence: u64| Uuid::from_u128(sequence.into());
    let delivery = |sequence| Missed {
        sequence,
        subscriber: "s",
        turn: 0,
        id: Some(id(sequence)),
        flow: None,
        key: sequence.to_string(),
        open_call: None,
        keeps_key_order: false,
        handler: Handler::Step { state: "order 1".to_owned(), is_pure: true },
        standing: Standing::Acknowledged,
    };
    let undo = |&part: &u64| {
        let sequence = parts + 1 + part;
        let causation_id = Some(id(parts + 1));
        let id = id(sequence);
        let emitter = "s".to_owned();
        Lost { sequence, position: None, id, occurrence: id, causation_id, emitter, key: undo_key(part) }
    };
    let work = Failing { undone: (1..=parts).filter(|part| !retried.contains(part)).collect(), ..Failing::default() };
    let lost = work.undone.iter().map(undo).collect();
    let missed = (1..=parts + 1).map(delivery).collect();
    let rest = redo(lost, missed, false, &work).now_or_never().unwrap().expect("nothing is held");
    (rest.iter().map(|missed| missed.sequence).collect(), work.rehearsals.into_inner().unwrap())
}

#[test]
fn the_keys_of_its_events_show_the_counted_parts_of_the_largest_join_at_the_second_guess() {
    assert_eq!(recover(1_000, &[1, 500, 990], |part| part.to_string()), (vec![1, 500, 990], 1_001 + 998));
}

#[test]
fn without_such_keys_the_counted_parts_of_a_join_of_fifty_are_found() {
    assert_eq!(recover(50, &[1, 2, 3, 25, 49], |_| "order".to_owned()).0, [1, 2, 3, 25, 49]);
}

#[test]
fn the_example_of_the_module_takes_its_four_guesses() {
    assert_eq!(recover(3, &[2], |_| "order".to_owned()), (vec![2], 4 + 1 + 3 + 3));
}
