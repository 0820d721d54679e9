//! Tests the order in which lost transactions are redone.

use std::sync::Mutex;

use futures_util::FutureExt;

use super::*;
use crate::recovery::{Lost, Rehearsed, redo, steps};

/// Work is named by a sequence: a step by its first event, a quiet delivery by its message.
struct Scripted {
    /// Whether this work succeeds, given the work already done.
    succeeds: fn(u64, &[u64]) -> bool,
    done: Mutex<Vec<u64>>,
    held: Mutex<Vec<(u64, String)>>,
}

impl Scripted {
    fn run(&self, sequence: u64) -> bool {
        let mut done = self.done.lock().unwrap();
        let succeeds = (self.succeeds)(sequence, &done);
        if succeeds {
            done.push(sequence);
        }
        succeeds
    }
}

impl Work for Scripted {
    type Error = ();
    type State = ();

    async fn repeat(&self, step: &LostStep) -> Result<Result<(), String>, ()> {
        Ok(if self.run(step.sequences[0]) { Ok(()) } else { Err("declines".to_owned()) })
    }

    async fn handle_quietly(&self, missed: &Missed) -> Result<bool, ()> {
        Ok(self.run(missed.sequence))
    }

    async fn rehearse(&self, _: &Missed, _: Option<&()>, _: &[u64]) -> Result<Option<Rehearsed<()>>, ()> {
        Ok(None)
    }

    async fn release(&self, _: i64) -> Result<(), ()> {
        Ok(())
    }

    async fn hold(&self, step: &LostStep, now: &str) -> Result<(), ()> {
        self.held.lock().unwrap().push((step.sequences[0], now.to_owned()));
        Ok(())
    }
}

fn id(sequence: u64) -> Uuid {
    Uuid::from_u128(sequence.into())
}

fn lost((sequence, cause, key): (u64, Option<u64>, &str)) -> Lost {
    let causation_id = cause.map(id);
    let id = id(sequence);
    Lost { sequence, position: None, id, occurrence: id, causation_id, emitter: "s".to_owned(), key: key.to_owned() }
}

/// Runs events (sequence, cause, key) and deliveries (sequence, key). Returns the work done, held and remaining.
fn outcome(
    events: &[(u64, Option<u64>, &str)],
    deliveries: &[(u64, &str)],
    succeeds: fn(u64, &[u64]) -> bool,
) -> (Vec<u64>, Vec<(u64, String)>, Vec<u64>) {
    with_calls(events, deliveries, (&[], true), succeeds)
}

/// The same, where some deliveries are open calls, which may be known to be in flight.
fn with_calls(
    events: &[(u64, Option<u64>, &str)],
    deliveries: &[(u64, &str)],
    (calls, is_in_flight): (&[u64], bool),
    succeeds: fn(u64, &[u64]) -> bool,
) -> (Vec<u64>, Vec<(u64, String)>, Vec<u64>) {
    let missed = |&(sequence, key): &(u64, &str)| Missed {
        sequence,
        subscriber: "s",
        turn: 0,
        id: Some(id(sequence)),
        key: key.to_owned(),
        open_call: calls.contains(&sequence).then(|| id(sequence)),
        flow: None,
        keeps_key_order: false,
        handler: Handler::Plain,
        standing: Standing::Acknowledged,
    };
    let work = Scripted { succeeds, done: Mutex::default(), held: Mutex::default() };
    let lost = events.iter().copied().map(lost).collect();
    let missed = deliveries.iter().map(missed).collect();
    let rest = redo(lost, missed, is_in_flight, &work).now_or_never().unwrap().unwrap();
    (work.done.into_inner().unwrap(), work.held.into_inner().unwrap(), rest.iter().map(|it| it.sequence).collect())
}

#[test]
fn steps_run_in_stream_order_and_quiet_deliveries_by_their_causes() {
    let events = [(10, Some(3), "b"), (11, Some(1), "a"), (12, Some(6), "c")];
    let deliveries = [(1, "a"), (2, "a"), (3, "b"), (4, "d"), (6, "c"), (7, "d")];
    // 2 waits for the step of its key, and 7 for the end.
    assert_eq!(outcome(&events, &deliveries, |_, _| true), (vec![10, 11, 2, 4, 12], vec![], vec![7]));
}

#[test]
fn a_burst_is_redone_in_the_order_of_the_outbox() {
    // Two relays have each published every other event of 2,000 that count down one row.
    let commits = Vec::from_iter((0..2_000).step_by(2).chain((1..2_000).step_by(2)));
    let event = |(sequence, position): (u64, &i64)| Lost {
        position: Some(*position),
        ..lost((sequence, None, &sequence.to_string()))
    };
    let events = Vec::from_iter((0..).zip(&commits).map(event));
    let is_next = |sequence: u64, done: &[u64]| sequence % 1_000 * 2 + sequence / 1_000 == done.len() as u64;
    let held = |events: Vec<Lost>| {
        let work = Scripted { succeeds: is_next, done: Mutex::default(), held: Mutex::default() };
        redo(events, Vec::new(), true, &work).now_or_never().unwrap().unwrap();
        work.held.into_inner().unwrap().len()
    };
    assert_eq!(held(events.clone()), 0);
    assert_ne!(held(events.into_iter().map(|event| Lost { position: None, ..event }).collect()), 0);
}

#[test]
fn a_step_published_early_is_redone_after_its_dependency() {
    let events = [(10, Some(1), "a"), (11, Some(2), "b"), (12, Some(3), "c")];
    let (done, held, _) = outcome(&events, &[(1, "a"), (2, "b"), (3, "c")], |it, done| it != 10 || done.contains(&11));
    assert_eq!((done, held), (vec![11, 10, 12], vec![]));
}

#[test]
fn a_quiet_delivery_that_overtook_the_cause_of_a_step_does_so_again() {
    let (done, held, _) =
        outcome(&[(10, Some(1), "a")], &[(1, "a"), (2, "a")], |it, done| it != 10 || done.contains(&2));
    assert_eq!((done, held), (vec![2, 10], vec![]));
}

#[test]
fn a_diverging_step_holds_only_its_own_key() {
    let events = [(10, Some(1), "a"), (13, Some(11), "a"), (15, Some(14), "b")];
    let (done, held, rest) = outcome(&events, &[(1, "a"), (11, "a"), (12, "a"), (14, "b")], |it, _| it != 10);
    let waits = "waits for an earlier transaction of its key".to_owned();
    assert_eq!((done, held, rest), (vec![15], vec![(10, "declines".to_owned()), (13, waits)], vec![12]));
}

#[test]
fn the_events_of_one_request_are_one_step() {
    let (steps, _) = steps::group([(1, None, "a"), (2, None, "b"), (3, Some(1), "c")].map(lost).into(), Vec::new());
    assert_eq!(steps.iter().map(|step| step.sequences.clone()).collect::<Vec<_>>(), [vec![1, 3], vec![2]]);
}

#[test]
fn an_open_call_is_made_only_for_a_later_step_of_its_key_or_one_that_would_be_held() {
    let events = [(10, Some(5), "b")];
    let deliveries = [(1, "a"), (2, "b"), (3, "a"), (4, "c"), (5, "b")];
    let free = with_calls(&events, &deliveries, (&[1, 2], false), |_, _| true);
    assert_eq!(free, (vec![2, 4, 10], vec![], vec![1, 3]));
    let needs_it = |it, done: &[u64]| it != 10 || done.contains(&1);
    let needed = with_calls(&events, &deliveries, (&[1, 2], false), needs_it);
    assert_eq!(needed, (vec![2, 4, 1, 3, 10], vec![], vec![]));
    let never_made = with_calls(&events, &deliveries, (&[1, 2], true), needs_it);
    assert_eq!(never_made, (vec![2, 4], vec![(10, "declines".to_owned())], vec![1, 3]));
}

#[test]
fn a_quiet_delivery_of_another_key_that_overtook_the_cause_of_a_step_does_so_again() {
    let (done, held, rest) = outcome(&[(10, Some(1), "a")], &[(1, "a"), (2, "b"), (3, "c"), (11, "d")], |it, done| {
        it != 10 || done.contains(&2)
    });
    assert_eq!((done, held, rest), (vec![2, 10], vec![], vec![3, 11]));
}
