//! One queue (lane) per key: messages of one key run in order, and different keys run concurrently. No I/O.
//!
//! A message that must be retried stays at the head of its lane. The messages behind it wait, and other lanes continue.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};

use tokio::time::Instant;

/// Queued messages, by key.
#[derive(Debug)]
pub(super) struct Lanes<M> {
    lanes: HashMap<String, Lane<M>>,
    /// Keys whose head may start, in the order in which they became ready.
    ready: VecDeque<String>,
    /// Keys whose head may start, but not in a shared transaction.
    alone: VecDeque<String>,
    /// Keys whose head is in back-off, and until when.
    backing_off: BinaryHeap<Reverse<(Instant, String)>>,
    running: usize,
    /// The number of messages in lanes whose head is in back-off.
    held: usize,
}

#[derive(Debug)]
struct Lane<M> {
    queue: VecDeque<M>,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    Running,
    /// The head is in back-off.
    BackingOff,
}

impl<M> Lanes<M> {
    /// Creates an empty set of lanes.
    pub(super) fn new() -> Self {
        Self {
            lanes: HashMap::new(),
            ready: VecDeque::new(),
            alone: VecDeque::new(),
            backing_off: BinaryHeap::new(),
            running: 0,
            held: 0,
        }
    }

    /// Adds a message behind those of its key.
    pub(super) fn push(&mut self, key: &str, message: M) {
        if let Some(lane) = self.lanes.get_mut(key) {
            lane.queue.push_back(message);
            self.held += usize::from(lane.state == State::BackingOff);
            return;
        }
        self.lanes.insert(key.to_owned(), Lane { queue: VecDeque::from([message]), state: State::Ready });
        self.ready.push_back(key.to_owned());
    }

    /// Takes the next message that may share a transaction. It counts as running until it is [settled](Lanes::settled) or
    /// requeued.
    pub(super) fn start(&mut self) -> Option<(String, M)> {
        let key = self.ready.pop_front()?;
        self.run(key)
    }

    /// Takes the next message that needs its own transaction.
    pub(super) fn start_alone(&mut self) -> Option<(String, M)> {
        let key = self.alone.pop_front()?;
        self.run(key)
    }

    fn run(&mut self, key: String) -> Option<(String, M)> {
        let lane = self.lanes.get_mut(&key)?;
        let message = lane.queue.pop_front()?;
        lane.state = State::Running;
        self.running += 1;
        Some((key, message))
    }

    /// Marks the key's running message as done.
    pub(super) fn settled(&mut self, key: &str) {
        let Some(lane) = self.lanes.get_mut(key) else { return };
        self.running = self.running.saturating_sub(1);
        if lane.queue.is_empty() {
            self.lanes.remove(key);
        } else {
            lane.state = State::Ready;
            self.ready.push_back(key.to_owned());
        }
    }

    /// Requeues the key's running message at the head of its lane, to run no earlier than `at`.
    pub(super) fn again(&mut self, key: &str, message: M, at: Instant) {
        if self.back(key, message, State::BackingOff) {
            self.backing_off.push(Reverse((at, key.to_owned())));
        }
    }

    /// Requeues the key's running message at the head of its lane, to run next in its own transaction.
    pub(super) fn again_alone(&mut self, key: &str, message: M) {
        if self.back(key, message, State::Ready) {
            self.alone.push_back(key.to_owned());
        }
    }

    fn back(&mut self, key: &str, message: M, state: State) -> bool {
        let Some(lane) = self.lanes.get_mut(key) else { return false };
        self.running = self.running.saturating_sub(1);
        lane.queue.push_front(message);
        lane.state = state;
        if state == State::BackingOff {
            self.held += lane.queue.len();
        }
        true
    }

    /// Marks the lanes whose back-off has ended as ready. Returns when the next back-off ends.
    pub(super) fn release_due(&mut self, now: Instant) -> Option<Instant> {
        while let Some(Reverse((at, key))) = self.backing_off.pop() {
            if at > now {
                self.backing_off.push(Reverse((at, key)));
                return Some(at);
            }
            if let Some(lane) = self.lanes.get_mut(&key) {
                lane.state = State::Ready;
                self.held = self.held.saturating_sub(lane.queue.len());
                self.ready.push_back(key);
            }
        }
        None
    }

    /// All queued messages, excluding running ones.
    pub(super) fn waiting(&self) -> impl Iterator<Item = &M> {
        self.lanes.values().flat_map(|lane| lane.queue.iter())
    }

    /// Empties the lanes in which nothing runs. Messages behind a running one stay, since another replica could handle them out
    /// of order.
    pub(super) fn drain(&mut self) -> Vec<M> {
        self.drain_if(|_| true)
    }

    /// Like [`Lanes::drain`], for the lanes whose first message is selected.
    pub(super) fn drain_if(&mut self, is_selected: impl Fn(&M) -> bool) -> Vec<M> {
        let is_drained = |lane: &Lane<M>| lane.state != State::Running && lane.queue.front().is_some_and(&is_selected);
        let mut drained = Vec::new();
        for (_, lane) in self.lanes.extract_if(|_, lane| is_drained(lane)) {
            if lane.state == State::BackingOff {
                self.held = self.held.saturating_sub(lane.queue.len());
            }
            drained.extend(lane.queue);
        }
        if !drained.is_empty() {
            self.ready.retain(|key| self.lanes.contains_key(key));
            self.alone.retain(|key| self.lanes.contains_key(key));
            self.backing_off.retain(|Reverse((_, key))| self.lanes.contains_key(key));
        }
        drained
    }

    /// Lets the ready lanes whose first message is selected start before the others.
    pub(super) fn start_first(&mut self, is_selected: impl Fn(&M) -> bool) {
        let is_first = |key: &String| self.lanes.get(key).and_then(|lane| lane.queue.front()).is_some_and(&is_selected);
        self.ready.make_contiguous().sort_by_cached_key(|key| !is_first(key));
    }

    /// The queued messages of one key.
    pub(super) fn queued(&mut self, key: &str) -> impl Iterator<Item = &mut M> {
        self.lanes.get_mut(key).into_iter().flat_map(|lane| lane.queue.iter_mut())
    }

    pub(super) fn running(&self) -> usize {
        self.running
    }

    /// The number of keys whose head may start in a shared transaction.
    pub(super) fn ready(&self) -> usize {
        self.ready.len()
    }

    /// The number of messages in lanes whose head is in back-off.
    pub(super) fn held(&self) -> usize {
        self.held
    }

    /// The number of keys with at least one running or queued message.
    pub(super) fn len(&self) -> usize {
        self.lanes.len()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn started(lanes: &mut Lanes<u32>) -> Vec<(String, u32)> {
        std::iter::from_fn(|| lanes.start()).collect()
    }

    fn pair(key: &str, message: u32) -> (String, u32) {
        (key.to_owned(), message)
    }

    #[test]
    fn selected_lanes_start_first_and_no_message_passes_one_of_its_key() {
        let mut lanes = Lanes::new();
        for (key, message) in [("a", 1), ("a", 2), ("b", 3), ("c", 4), ("d", 6)] {
            lanes.push(key, message);
        }
        lanes.start_first(|head| head % 2 == 0);
        assert_eq!(started(&mut lanes), [pair("c", 4), pair("d", 6), pair("a", 1), pair("b", 3)]);
    }

    #[test]
    fn one_key_runs_in_order_and_different_keys_at_once() {
        let mut lanes = Lanes::new();
        for (key, message) in [("a", 1), ("a", 2), ("b", 3), ("a", 4)] {
            lanes.push(key, message);
        }
        assert_eq!(started(&mut lanes), [pair("a", 1), pair("b", 3)]);
        lanes.settled("a");
        assert_eq!(started(&mut lanes), [pair("a", 2)]);
        lanes.settled("b");
        lanes.settled("a");
        assert_eq!(started(&mut lanes), [pair("a", 4)]);
    }

    #[test]
    fn a_retried_message_blocks_only_its_own_key() {
        let now = Instant::now();
        let later = now + Duration::from_secs(5);
        let mut lanes = Lanes::new();
        lanes.push("a", 1);
        lanes.push("a", 2);
        assert_eq!(started(&mut lanes), [pair("a", 1)]);
        lanes.again("a", 1, later);
        lanes.push("b", 3);
        lanes.push("a", 4);
        assert_eq!(lanes.held(), 3, "the failed one and those behind it");
        assert_eq!(lanes.release_due(now), Some(later));
        assert_eq!(started(&mut lanes), [pair("b", 3)]);
        assert_eq!(lanes.release_due(later), None);
        assert_eq!(lanes.held(), 0);
        assert_eq!(started(&mut lanes), [pair("a", 1)], "the failed one first, the one behind it waits");
    }

    #[test]
    fn a_message_that_has_to_run_alone_keeps_its_place_in_its_lane() {
        let mut lanes = Lanes::new();
        for (key, message) in [("a", 1), ("a", 2), ("b", 3)] {
            lanes.push(key, message);
        }
        assert_eq!(started(&mut lanes), [pair("a", 1), pair("b", 3)]);
        lanes.again_alone("a", 1);
        assert_eq!(started(&mut lanes), [], "not with others");
        assert_eq!(lanes.start_alone(), Some(pair("a", 1)));
        assert_eq!(lanes.start_alone(), None);
        lanes.settled("a");
        assert_eq!(started(&mut lanes), [pair("a", 2)]);
    }

    #[test]
    fn idle_lanes_drain_while_running_ones_continue() {
        let mut lanes = Lanes::new();
        for (key, message) in [("a", 1), ("a", 2), ("b", 3)] {
            lanes.push(key, message);
        }
        assert_eq!(lanes.start(), Some(pair("a", 1)));
        assert_eq!(lanes.drain(), [3]);
        assert_eq!(lanes.running(), 1);
        lanes.again_alone("a", 1);
        assert_eq!(lanes.drain(), [1, 2], "the one behind it in its turn");
        assert_eq!(lanes.len(), 0);
    }
}
