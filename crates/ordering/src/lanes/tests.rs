use std::time::Duration;

use super::*;
use crate::message::{Position, Tenant};

#[derive(Debug)]
pub(crate) struct Numbered {
    key: String,
    pub(crate) sequence: u64,
    tenant: Option<Tenant>,
    is_redelivery: bool,
}

impl Message for Numbered {
    fn key(&self) -> &str {
        &self.key
    }

    fn position(&self) -> Position {
        Position { bucket: 0, sequence: self.sequence }
    }

    fn tenant(&self) -> Option<Tenant> {
        self.tenant
    }

    fn is_first_delivery(&self) -> bool {
        false
    }

    fn is_copy_of(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }

    fn merge(&mut self, _: Self) {}

    fn may_have_run(&self) -> bool {
        self.is_redelivery
    }

    fn mark_as_tried(&mut self) {}
}

pub(crate) fn message(key: &str, sequence: u64) -> Numbered {
    Numbered { key: key.to_owned(), sequence, tenant: None, is_redelivery: false }
}

pub(crate) fn redelivered(key: &str, sequence: u64) -> Numbered {
    Numbered { is_redelivery: true, ..message(key, sequence) }
}

/// A message with a key of its own.
pub(crate) fn of_tenant(id: i64, sequence: u64, running_max: usize) -> Numbered {
    Numbered { tenant: Some(Tenant { id, running_max }), ..message(&sequence.to_string(), sequence) }
}

/// Lanes with one message for each key in the list, numbered from 1.
fn lanes(keys: &[&str]) -> Lanes<Numbered> {
    let mut lanes = Lanes::default();
    keys.iter().zip(1..).for_each(|(key, sequence)| lanes.push(message(key, sequence)));
    lanes
}

pub(crate) fn started(lanes: &mut Lanes<Numbered>) -> Vec<u64> {
    std::iter::from_fn(|| lanes.start()).map(|message| message.sequence).collect()
}

pub(crate) fn sequences(messages: &[Numbered]) -> Vec<u64> {
    messages.iter().map(|message| message.sequence).collect()
}

#[test]
fn selected_lanes_start_first_and_no_message_passes_one_of_its_key() {
    let mut lanes = lanes(&["a", "a", "b", "c", "b", "d"]);
    lanes.start_first(|head| head.sequence % 2 == 0);
    assert_eq!(started(&mut lanes), [4, 6, 1, 3]);
}

#[test]
fn one_key_runs_in_order_and_different_keys_at_once() {
    let mut lanes = lanes(&["a", "a", "b", "a"]);
    assert_eq!(started(&mut lanes), [1, 3]);
    lanes.settled("a");
    assert_eq!(started(&mut lanes), [2]);
    lanes.settled("b");
    lanes.settled("a");
    assert_eq!(started(&mut lanes), [4]);
}

#[test]
fn a_retried_message_blocks_only_its_own_key() {
    let now = Instant::now();
    let later = now + Duration::from_secs(5);
    let mut lanes = lanes(&["a", "a"]);
    assert_eq!(started(&mut lanes), [1]);
    lanes.retry(message("a", 1), later);
    lanes.push(message("b", 3));
    lanes.push(message("a", 4));
    assert_eq!(lanes.held(), 3, "the failed one and those behind it");
    assert_eq!(lanes.release_due(now), Some(later));
    assert_eq!(started(&mut lanes), [3]);
    assert_eq!(lanes.release_due(later), None);
    assert_eq!(started(&mut lanes), [1], "the failed one first, the one behind it waits");
    assert_eq!(lanes.held(), 2, "they still wait while it runs, which is when a failure decides about parking");
    lanes.settled("a");
    assert_eq!(lanes.held(), 0);
}

#[test]
fn a_message_that_has_to_run_alone_keeps_its_place_in_its_lane() {
    let mut lanes = lanes(&["a", "a", "b"]);
    assert_eq!(started(&mut lanes), [1, 3]);
    lanes.retry_alone(message("a", 1));
    assert_eq!(started(&mut lanes), [], "not with others");
    assert_eq!([lanes.start_alone(), lanes.start_alone()].map(|it| it.map(|it| it.sequence)), [Some(1), None]);
    lanes.settled("a");
    assert_eq!(started(&mut lanes), [2]);
}

#[test]
fn idle_lanes_drain_while_running_ones_continue() {
    let mut lanes = lanes(&["a", "a", "b"]);
    let running = lanes.start().unwrap();
    assert_eq!(sequences(&lanes.drain()), [3]);
    assert_eq!(lanes.running(), 1);
    lanes.retry_alone(running);
    assert_eq!(sequences(&lanes.drain()), [1, 2], "the one behind it in its turn");
    assert!(lanes.is_empty() && lanes.waiting_count() == 0);
}

#[test]
fn tenants_take_turns_and_none_runs_more_than_its_limit() {
    let mut lanes = Lanes::default();
    (1..=5).for_each(|sequence| lanes.push(of_tenant(1, sequence, 3)));
    (6..=7).for_each(|sequence| lanes.push(of_tenant(2, sequence, 3)));
    assert_eq!(lanes.ready(), 5);
    assert_eq!(started(&mut lanes), [1, 6, 2, 7, 3]);
    lanes.settled("2");
    assert_eq!(started(&mut lanes), [4]);
}
