//! One queue (lane) per key: messages of one key run in order, and different keys run concurrently.
//!
//! A message that must be retried stays at the head of its lane. The messages behind it wait, and other lanes continue.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Instant;

use crate::message::Message;
use crate::turns::Turns;

/// Queued messages, by key.
#[derive(Debug)]
pub struct Lanes<M> {
    lanes: BTreeMap<String, Lane<M>>,
    /// Keys whose head may start.
    ready: Turns,
    /// Keys whose head may start, but not in a shared transaction.
    alone: VecDeque<String>,
    /// Keys whose head is in back-off, and until when.
    backing_off: BinaryHeap<Reverse<(Instant, String)>>,
    /// Keys whose messages are to be parked.
    to_park: Vec<String>,
    running: usize,
    /// The number of messages that are not running.
    waiting: usize,
    /// The number of those in lanes whose head has failed.
    held: usize,
}

#[derive(Debug)]
struct Lane<M> {
    queue: VecDeque<M>,
    is_running: bool,
    /// The tenant whose turn the running message has taken.
    turn: Option<Option<i64>>,
    has_failed: bool,
    /// Whether it is parked as soon as nothing runs in it.
    is_crowding: bool,
}

impl<M> Default for Lanes<M> {
    fn default() -> Self {
        Self {
            lanes: BTreeMap::new(),
            ready: Turns::default(),
            alone: VecDeque::new(),
            backing_off: BinaryHeap::new(),
            to_park: Vec::new(),
            running: 0,
            waiting: 0,
            held: 0,
        }
    }
}

impl<M: Message> Lanes<M> {
    /// Adds a message behind those of its key, unless it is waiting there already.
    pub fn push(&mut self, message: M) {
        let Some(lane) = self.lanes.get_mut(message.key()) else {
            let key = message.key().to_owned();
            self.ready.push(key.clone(), message.tenant());
            let queue = VecDeque::from([message]);
            self.lanes
                .insert(key, Lane { queue, is_running: false, turn: None, has_failed: false, is_crowding: false });
            self.waiting += 1;
            return;
        };
        if !message.is_first_delivery()
            && let Some(queued) = lane.queue.iter_mut().find(|queued| message.is_copy_of(queued))
        {
            return queued.merge(message);
        }
        lane.queue.push_back(message);
        self.waiting += 1;
        self.held += usize::from(lane.has_failed);
    }

    /// Takes the next message that may share a transaction. Its lane is running until the message is
    /// [settled](Lanes::settled) or requeued.
    pub fn start(&mut self) -> Option<M> {
        self.start_if(|_| true)
    }

    /// Like [`Lanes::start`], and passes over the lanes whose first message may not start.
    pub fn start_if(&mut self, may_start: impl Fn(&M) -> bool) -> Option<M> {
        let (key, tenant) =
            self.ready.pop(|key| self.lanes.get(key).is_none_or(|lane| lane.begins_with(&may_start)))?;
        self.run(&key, Some(tenant), 1).pop()
    }

    /// Takes the next message that needs its own transaction.
    pub fn start_alone(&mut self) -> Option<M> {
        self.start_alone_if(|_| true)
    }

    /// Like [`Lanes::start_alone`], and passes over the lanes whose first message may not start.
    pub fn start_alone_if(&mut self, may_start: impl Fn(&M) -> bool) -> Option<M> {
        let is_next = |key: &String| self.lanes.get(key).is_none_or(|lane| lane.begins_with(&may_start));
        let key = self.alone.remove(self.alone.iter().position(is_next)?)?;
        self.run(&key, None, 1).pop()
    }

    /// Takes the messages of the lanes that [`Crowding`](crate::Crowding) has picked, in each up to the first that may not be
    /// parked. They run together, until their lane is [settled](Lanes::settled) or [restored](Lanes::restore).
    pub fn start_parking(&mut self, may_park: impl Fn(&M) -> bool) -> Vec<Vec<M>> {
        let mut backlogs = Vec::new();
        for key in std::mem::take(&mut self.to_park) {
            let Some(lane) = self.lanes.get_mut(&key) else { continue };
            lane.is_crowding = false;
            match lane.queue.iter().take_while(|message| may_park(message)).count() {
                0 => self.schedule(key),
                count => backlogs.push(self.run(&key, None, count)),
            }
        }
        backlogs
    }

    fn run(&mut self, key: &str, turn: Option<Option<i64>>, count: usize) -> Vec<M> {
        let Some(lane) = self.lanes.get_mut(key) else { return Vec::new() };
        lane.is_running = true;
        lane.turn = turn;
        self.running += 1;
        self.waiting -= count;
        self.held -= if lane.has_failed { count } else { 0 };
        lane.queue.drain(..count).collect()
    }

    /// Marks what runs in the key's lane as done.
    pub fn settled(&mut self, key: &str) {
        if self.stop(key, Vec::new(), Some(false)) {
            self.schedule(key.to_owned());
        }
    }

    /// Puts messages that were neither handled nor parked back at the head of their lane.
    pub fn restore(&mut self, messages: Vec<M>) {
        let Some(key) = messages.first().map(|first| first.key().to_owned()) else { return };
        if self.stop(&key, messages, None) {
            self.schedule(key);
        }
    }

    /// Puts a message that has failed back at the head of its lane, to run no earlier than `at`.
    pub fn retry(&mut self, message: M, at: Instant) {
        let key = message.key().to_owned();
        if self.stop(&key, vec![message], Some(true)) {
            self.backing_off.push(Reverse((at, key)));
        }
    }

    /// Puts a message back at the head of its lane, to run next in its own transaction.
    pub fn retry_alone(&mut self, message: M) {
        let key = message.key().to_owned();
        if self.stop(&key, vec![message], None) {
            self.alone.push_back(key);
        }
    }

    /// Ends the run of a lane, and puts `unsettled` at its head. Returns whether the caller has to schedule the lane.
    fn stop(&mut self, key: &str, unsettled: Vec<M>, has_failed: Option<bool>) -> bool {
        let Some(lane) = self.lanes.get_mut(key).filter(|lane| lane.is_running) else { return false };
        if let Some(tenant) = lane.turn.take() {
            self.ready.ended(tenant);
        }
        self.running -= 1;
        self.waiting += unsettled.len();
        self.held -= lane.held();
        unsettled.into_iter().rev().for_each(|message| lane.queue.push_front(message));
        lane.is_running = false;
        lane.has_failed = has_failed.unwrap_or(lane.has_failed);
        self.held += lane.held();
        if lane.queue.is_empty() {
            self.lanes.remove(key);
        } else if lane.is_crowding {
            self.to_park.push(key.to_owned());
        } else {
            return true;
        }
        false
    }

    fn schedule(&mut self, key: String) {
        let tenant = self.lanes.get(&key).and_then(|lane| lane.queue.front()?.tenant());
        self.ready.push(key, tenant);
    }

    /// Marks the lanes whose back-off has ended as ready. Returns when the next back-off ends.
    pub fn release_due(&mut self, now: Instant) -> Option<Instant> {
        while let Some(Reverse((at, key))) = self.backing_off.pop() {
            if at > now {
                self.backing_off.push(Reverse((at, key)));
                return Some(at);
            }
            self.schedule(key);
        }
        None
    }

    /// All queued messages, excluding running ones.
    pub fn waiting(&self) -> impl Iterator<Item = &M> {
        self.lanes.values().flat_map(|lane| lane.queue.iter())
    }

    /// Empties the lanes in which nothing runs. Messages behind a running one stay, since another replica could handle them out
    /// of order.
    pub fn drain(&mut self) -> Vec<M> {
        self.drain_if(|_| true)
    }

    /// Like [`Lanes::drain`], for the lanes whose first message is selected.
    pub(crate) fn drain_if(&mut self, is_selected: impl Fn(&M) -> bool) -> Vec<M> {
        let mut drained = Vec::new();
        for (_, lane) in
            self.lanes.extract_if(.., |_, lane| !lane.is_running && lane.queue.front().is_some_and(&is_selected))
        {
            self.held -= lane.held();
            drained.extend(lane.queue);
        }
        if !drained.is_empty() {
            self.waiting -= drained.len();
            self.to_park.retain(|key| self.lanes.contains_key(key));
            self.unschedule();
        }
        drained
    }

    /// Takes the lanes that are gone, or are to be parked, out of the schedules.
    fn unschedule(&mut self) {
        let stays = |key: &String| self.lanes.get(key).is_some_and(|lane| !lane.is_crowding);
        self.ready.retain(stays);
        self.alone.retain(stays);
        self.backing_off.retain(|Reverse((_, key))| stays(key));
    }

    /// Lets the ready lanes whose first message is selected start before the others.
    pub(crate) fn start_first(&mut self, is_selected: impl Fn(&M) -> bool) {
        self.ready.put_first(|key| self.lanes.get(key).and_then(|lane| lane.queue.front()).is_some_and(&is_selected));
    }

    /// Picks for parking the lanes with at least `key_max` messages, and each tenant's ready lanes beyond its first
    /// `tenant_max` messages.
    pub(crate) fn pick_crowding(&mut self, key_max: usize, tenant_max: usize, may_park: impl Fn(&M) -> bool) {
        let long = self.lanes.iter().filter(|(_, lane)| lane.queue.len() >= key_max);
        let mut picked: Vec<String> = long.map(|(key, _)| key.clone()).collect();
        for keys in self.ready.of_tenants() {
            let mut ahead = 0;
            let is_within_share = |key: &&String| {
                ahead += self.lanes.get(*key).map_or(0, |lane| lane.queue.len());
                ahead <= tenant_max
            };
            picked.extend(keys.iter().skip_while(is_within_share).cloned());
        }
        let mut has_picked = false;
        for key in picked {
            let Some(lane) = self.lanes.get_mut(&key) else { continue };
            if !lane.is_crowding && lane.queue.front().is_some_and(&may_park) {
                lane.is_crowding = true;
                has_picked = true;
                if !lane.is_running {
                    self.to_park.push(key);
                }
            }
        }
        if has_picked {
            self.unschedule();
        }
    }

    /// The number of lanes in which something runs.
    pub fn running(&self) -> usize {
        self.running
    }

    /// The number of keys whose head may start in a shared transaction.
    pub fn ready(&self) -> usize {
        self.ready.startable()
    }

    /// The number of messages that are not running.
    pub fn waiting_count(&self) -> usize {
        self.waiting
    }

    /// The number of messages that wait for a retry, their own or that of an earlier one of their key.
    pub fn held(&self) -> usize {
        self.held
    }

    /// Whether no message runs or waits.
    pub fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }
}

impl<M> Lane<M> {
    fn begins_with(&self, is_selected: impl Fn(&M) -> bool) -> bool {
        self.queue.front().is_some_and(is_selected)
    }

    fn held(&self) -> usize {
        if self.has_failed { self.queue.len() } else { 0 }
    }
}

#[cfg(test)]
pub(crate) mod tests;
