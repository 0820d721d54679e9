//! Tests the states of an inbox entry in a bucket.

use super::*;

const ME: Uuid = Uuid::from_u128(1);
const OTHER: Uuid = Uuid::from_u128(2);

fn entry(state: State, attempt: u32, instance: Uuid) -> Entry {
    Entry { state, attempt, instance, history: Vec::new(), no_effect: None, redrive: None, content: None }
}

fn claimed(attempt: u32, instance: Uuid) -> Begin {
    Begin::Write(entry(State::Claimed, attempt, instance))
}

#[test]
fn a_first_delivery_begins_regardless_of_the_entry() {
    for found in [None, Some(entry(State::Settled, 3, OTHER)), Some(entry(State::Claimed, 3, OTHER))] {
        assert_eq!(begin(found.as_ref(), Next::First, ME, true), Begin::Go(1));
    }
}

#[test]
fn a_redelivery_is_decided_for_every_entry_state() {
    use State::{Claimed, DeadLettered, Failed, Settled};
    let go = Begin::Go;
    let write = |attempt| claimed(attempt, ME);
    // state, written by, what Count gives before and after the claim has lapsed, what Counted(3) gives likewise
    let table = [
        (None, ME, [write(2), write(2)], [go(3), go(3)]),
        (Some(Claimed), ME, [go(3), go(3)], [go(3), go(3)]),
        (Some(Claimed), OTHER, [Begin::Elsewhere, write(4)], [Begin::Elsewhere, write(4)]),
        (Some(Failed), ME, [write(4), write(4)], [go(3), go(3)]),
        (Some(Failed), OTHER, [write(4), write(4)], [write(4), write(4)]),
        (Some(Settled), ME, [go(3), go(3)], [go(3), go(3)]),
        (Some(Settled), OTHER, [go(3), go(3)], [go(3), go(3)]),
        (Some(DeadLettered), ME, [go(3), go(3)], [go(3), go(3)]),
        (Some(DeadLettered), OTHER, [go(3), go(3)], [go(3), go(3)]),
    ];
    for (state, instance, count, counted) in table {
        let found = state.map(|state| entry(state, 3, instance));
        for (next, expected) in [(Next::Count, count), (Next::Counted(3), counted)] {
            let got = [false, true].map(|lapsed| begin(found.as_ref(), next, ME, lapsed));
            assert_eq!(got, expected, "{state:?} by {instance} and {next:?}");
        }
    }
}

#[test]
fn only_its_own_claim_admits_an_execution() {
    use State::{Claimed, DeadLettered, Failed, Settled};
    assert_eq!(claim(None, 1, ME), Claim::Write(entry(Claimed, 1, ME)));
    for (state, attempt, instance, expected) in [
        (Claimed, 2, ME, Claim::Write(entry(Claimed, 2, ME))),
        (Claimed, 1, ME, Claim::Recount),
        (Claimed, 2, OTHER, Claim::Recount),
        (Failed, 2, ME, Claim::Recount),
        (Settled, 2, ME, Claim::Duplicate),
        (Settled, 1, OTHER, Claim::Duplicate),
        (DeadLettered, 9, OTHER, Claim::Duplicate),
    ] {
        let found = entry(state, attempt, instance);
        assert_eq!(claim(Some(&found), 2, ME), expected, "{found:?}");
    }
}

fn failure(attempt: u32, error: &str) -> FailedAttempt {
    FailedAttempt {
        attempt,
        at: "2026-01-01T00:00:00.000Z".parse().unwrap(),
        error: error.to_owned(),
        stack: None,
        build: None,
        operation: None,
    }
}

#[test]
fn failures_are_counted_and_remembered_and_change_nothing_that_is_concluded() {
    let first = failed(Some(&entry(State::Claimed, 1, ME)), &failure(1, "one"), ME).unwrap();
    let second = failed(Some(&first), &failure(2, "two"), ME).unwrap();
    assert_eq!((second.state, second.attempt), (State::Failed, 2));
    assert_eq!(second.history, [failure(1, "one"), failure(2, "two")]);
    assert_eq!(failed(None, &failure(5, "x"), ME).unwrap().attempt, 5, "even if the claim was lost");
    for state in [State::Settled, State::DeadLettered] {
        assert_eq!(failed(Some(&entry(state, 1, OTHER)), &failure(1, "late"), ME), None);
    }
}

#[test]
fn an_entry_stays_small_whatever_fails_however_often() {
    let mut found = entry(State::Claimed, 1, ME);
    for attempt in 1..=100 {
        found = failed(Some(&found), &failure(attempt, &"x".repeat(100_000)), ME).unwrap();
    }
    assert_eq!(found.attempt, 100, "all are counted");
    assert_eq!(found.history.last().map(|last| last.attempt), Some(100), "the newest are kept");
    assert!(serde_json::to_vec(&found).unwrap().len() < 100_000);
}

const OPERATION: Redrive = Redrive::Operation(Uuid::from_u128(7));

fn redriven(attempt: u32, instance: Uuid, redrive: Redrive) -> Entry {
    Entry { redrive: Some(redrive), ..entry(State::Claimed, attempt, instance) }
}

#[test]
fn a_redrive_is_decided_for_every_entry_state() {
    use State::{Claimed, DeadLettered, Failed, Settled};
    let write = |attempt, redrive| Requeue::Write(redriven(attempt, ME, redrive));
    let other = Redrive::Operation(Uuid::from_u128(8));
    // the entry, what an operation gets before and after a claim has lapsed, what an automatic retry gets likewise
    let table = [
        (
            None,
            [write(1, OPERATION), write(1, OPERATION)],
            [write(1, Redrive::Automatic), write(1, Redrive::Automatic)],
        ),
        (
            Some(entry(DeadLettered, 3, OTHER)),
            [write(4, OPERATION), write(4, OPERATION)],
            [write(4, Redrive::Automatic), write(4, Redrive::Automatic)],
        ),
        // The dead letter was written, but the entry was not marked.
        (
            Some(entry(Failed, 3, OTHER)),
            [write(4, OPERATION), write(4, OPERATION)],
            [write(4, Redrive::Automatic), write(4, Redrive::Automatic)],
        ),
        (
            Some(entry(Claimed, 3, OTHER)),
            [Requeue::Elsewhere, write(4, OPERATION)],
            [Requeue::Elsewhere, write(4, Redrive::Automatic)],
        ),
        (Some(entry(Settled, 3, OTHER)), [Requeue::Settled, Requeue::Settled], [Requeue::Settled, Requeue::Settled]),
        (Some(redriven(3, ME, OPERATION)), [Requeue::Ours(3), Requeue::Ours(3)], [Requeue::Ours(3), Requeue::Ours(3)]),
        (
            Some(redriven(3, OTHER, OPERATION)),
            [Requeue::Elsewhere, Requeue::Interrupted(3)],
            [Requeue::Elsewhere, write(4, Redrive::Automatic)],
        ),
        // An operator started a new operation.
        (
            Some(redriven(3, OTHER, other)),
            [Requeue::Elsewhere, write(4, OPERATION)],
            [Requeue::Elsewhere, write(4, Redrive::Automatic)],
        ),
        (
            Some(redriven(3, OTHER, Redrive::Automatic)),
            [Requeue::Elsewhere, write(4, OPERATION)],
            [Requeue::Elsewhere, write(4, Redrive::Automatic)],
        ),
    ];
    for (found, operation, automatic) in table {
        for (redrive, expected) in [(OPERATION, operation), (Redrive::Automatic, automatic)] {
            let got = [false, true].map(|lapsed| requeue(found.as_ref(), 0, ME, redrive, lapsed));
            assert_eq!(got, expected, "{found:?} for {redrive:?}");
        }
    }
    assert_eq!(
        requeue(Some(&entry(DeadLettered, 0, OTHER)), 5, ME, OPERATION, false),
        write(6, OPERATION),
        "the dead letter's attempt count applies"
    );
    assert_eq!(requeue(None, 5, ME, OPERATION, false), write(6, OPERATION));
}

#[test]
fn a_redelivery_during_a_redrive_is_a_duplicate() {
    let claim_of_a_letter = redriven(4, OTHER, OPERATION);
    assert_eq!(claim(Some(&claim_of_a_letter), 1, ME), Claim::Duplicate);
    assert_eq!(begin(Some(&claim_of_a_letter), Next::Count, ME, true), Begin::Go(4));
    assert_eq!(failed(Some(&claim_of_a_letter), &failure(1, "late"), ME), None);
}

#[test]
fn a_lost_effect_restores_its_claim() {
    let redrive = Redrive::Operation(Uuid::from_u128(7));
    let mut retried = entry(State::Claimed, 3, ME);
    remember(&mut retried.history, failure(2, "no paper"));
    // A plain delivery, one that had failed before, a dead letter, and one whose claim the server has lost as well.
    for claim in [entry(State::Claimed, 3, ME), retried, redriven(3, ME, redrive)] {
        let settled = Entry::settled(3, ME, Some("replayed")).over(Some(&claim));
        assert!(settled.is_concluded());
        assert_eq!(entry(State::Claimed, 3, ME).over(Some(&settled)), claim);
    }
    assert_eq!(entry(State::Claimed, 3, ME).over(None), entry(State::Claimed, 3, ME));
    // This process reruns the dead letter under the same attempt number.
    let again =
        entry(State::Claimed, 3, ME).over(Some(&Entry::settled(3, ME, None).over(Some(&redriven(3, ME, redrive)))));
    assert_eq!(requeue(Some(&again), 2, ME, redrive, false), Requeue::Ours(3));
}

#[test]
fn variants_are_stored_under_their_released_names() {
    assert_eq!(serde_json::to_string(&(State::DeadLettered, Redrive::Automatic)).unwrap(), r#"["kept","itself"]"#);
}
