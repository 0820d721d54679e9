//! A model of a stream and its durable pull consumer, after the source of nats-server 2.15.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ordering::{ConsumerPosition, Delivery, Position};

use crate::plan::{BUCKET_OF_KEY, Millis, Policy};

pub(crate) const ACK_WAIT: Millis = 10_000;

#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) key: usize,
    pub(crate) event_type: usize,
    pub(crate) stored_at: Millis,
    pub(crate) is_deleted: bool,
    /// Whether the service's inbox has it.
    pub(crate) is_settled: bool,
}

impl Stored {
    pub(crate) fn is_consumed(&self) -> bool {
        self.event_type < 2 && !self.is_deleted
    }

    pub(crate) fn subject(&self) -> (usize, usize) {
        (self.event_type, BUCKET_OF_KEY[self.key])
    }
}

/// The server's report about the consumer.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Report {
    pub(crate) delivered: ConsumerPosition,
    pub(crate) acknowledged: ConsumerPosition,
}

#[derive(Debug)]
struct Unacknowledged {
    first_number: u64,
    redeliver_at: Millis,
}

#[derive(Debug, Default)]
pub(crate) struct Broker {
    /// The message with the sequence 1 comes first.
    pub(crate) stream: Vec<Stored>,
    /// The first sequence that the consumer delivers.
    pub(crate) start: u64,
    /// Later sequences that `last_per_subject` passes over.
    skipped: BTreeSet<u64>,
    window: usize,
    report: Report,
    /// The reports since the last rewind, which a server that lags may still give.
    pub(crate) history: Vec<Report>,
    unacknowledged: BTreeMap<u64, Unacknowledged>,
    to_redeliver: VecDeque<u64>,
    pub(crate) deliveries: usize,
}

impl Broker {
    pub(crate) fn messages(&self) -> impl DoubleEndedIterator<Item = (u64, &Stored)> {
        self.stream.iter().enumerate().map(|(index, stored)| (index as u64 + 1, stored))
    }

    pub(crate) fn at(&mut self, sequence: u64) -> &mut Stored {
        &mut self.stream[sequence as usize - 1]
    }

    pub(crate) fn create_consumer(&mut self, policy: Policy, is_replicated: bool, window: usize) {
        let next = self.stream.len() as u64 + 1;
        let consumed = || self.messages().filter(|(_, stored)| stored.is_consumed());
        let last: BTreeMap<_, _> = consumed().map(|(sequence, stored)| (stored.subject(), sequence)).collect();
        let passed_over = consumed().filter(|(sequence, stored)| last[&stored.subject()] != *sequence);
        let passed_over = passed_over.map(|(sequence, _)| sequence).collect();
        self.start = match policy {
            Policy::All => 1,
            Policy::ByStartSequence(first) => first,
            Policy::ByStartTime(at) => self.messages().find(|(_, it)| it.stored_at >= at).map_or(next, |(it, _)| it),
            Policy::New => next,
            Policy::Last => last.values().copied().max().unwrap_or(next),
            Policy::LastPerSubject => last.values().copied().min().unwrap_or(next),
        };
        self.skipped = if policy == Policy::LastPerSubject { passed_over } else { BTreeSet::new() };
        self.window = window;
        self.reset(self.start);
        // A replicated consumer does not store its start.
        if is_replicated {
            self.report.acknowledged.sequence = 0;
        }
    }

    /// Whether the consumer owes the service this event.
    pub(crate) fn owes(&self, sequence: u64, stored: &Stored) -> bool {
        stored.is_consumed() && sequence >= self.start && !self.skipped.contains(&sequence)
    }

    pub(crate) fn report(&self) -> Report {
        self.report
    }

    /// Makes the consumer begin again at `sequence`, and forget what it has delivered.
    pub(crate) fn reset(&mut self, sequence: u64) {
        let position = ConsumerPosition { number: 0, sequence: sequence - 1 };
        self.report = Report { delivered: position, acknowledged: position };
        self.history = vec![Report::default()];
        self.unacknowledged.clear();
        self.to_redeliver.clear();
    }

    /// The next delivery, and whether it is a redelivery.
    pub(crate) fn deliver(&mut self, now: Millis) -> Option<(Delivery, bool)> {
        let number = self.report.delivered.number + 1;
        let redelivered = self.to_redeliver.pop_front();
        let sequence = redelivered.or_else(|| {
            let mut undelivered = self.messages().skip(self.report.delivered.sequence as usize);
            let has_room = self.unacknowledged.len() < self.window;
            has_room.then(|| undelivered.find(|(sequence, stored)| self.owes(*sequence, stored)))?.map(|(it, _)| it)
        })?;
        self.history.push(self.report);
        let redeliver_at = now + ACK_WAIT;
        self.unacknowledged.entry(sequence).or_insert(Unacknowledged { first_number: number, redeliver_at });
        self.keep_alive(sequence, now);
        self.report.delivered = ConsumerPosition { number, sequence: self.report.delivered.sequence.max(sequence) };
        self.deliveries += 1;
        let position = Position { bucket: BUCKET_OF_KEY[self.at(sequence).key], sequence };
        Some((Delivery { number, position }, redelivered.is_some()))
    }

    pub(crate) fn acknowledge(&mut self, sequence: u64) {
        let Some(acknowledged) = self.unacknowledged.remove(&sequence) else { return };
        self.to_redeliver.retain(|it| *it != sequence);
        let floor = &mut self.report.acknowledged;
        match self.unacknowledged.first_key_value() {
            None => *floor = self.report.delivered,
            Some((sequence, first)) if acknowledged.first_number == floor.number + 1 => {
                *floor = ConsumerPosition { number: first.first_number - 1, sequence: sequence - 1 };
            }
            Some(_) => {}
        }
    }

    pub(crate) fn nak(&mut self, sequence: u64) {
        if self.unacknowledged.contains_key(&sequence) && !self.to_redeliver.contains(&sequence) {
            self.to_redeliver.push_back(sequence);
        }
    }

    pub(crate) fn keep_alive(&mut self, sequence: u64, now: Millis) {
        self.unacknowledged.entry(sequence).and_modify(|it| it.redeliver_at = now + ACK_WAIT);
    }

    /// Queues the messages whose `ack_wait` has passed.
    pub(crate) fn expire(&mut self, now: Millis) {
        let expired = self.unacknowledged.iter().filter(|(_, it)| it.redeliver_at <= now).map(|(it, _)| *it);
        expired.collect::<Vec<_>>().into_iter().for_each(|sequence| self.nak(sequence));
    }

    pub(crate) fn delete(&mut self, sequence: u64) {
        self.at(sequence).is_deleted = true;
        self.acknowledge(sequence);
    }

    pub(crate) fn is_unacknowledged(&self, sequence: u64) -> bool {
        self.unacknowledged.contains_key(&sequence)
    }

    /// The inbox claim. Returns the violation, if the event is out of turn.
    pub(crate) fn settle(&mut self, sequence: u64) -> Result<(), String> {
        let Stored { key, is_settled, is_deleted, .. } = *self.at(sequence);
        if is_settled || is_deleted {
            return Ok(());
        }
        if !self.owes(sequence, &self.stream[sequence as usize - 1]) {
            return Err(format!("event {sequence} was handled, though the consumer does not deliver it"));
        }
        let is_open = |(at, it): &(u64, &Stored)| it.key == key && !it.is_settled && self.owes(*at, it);
        if let Some((earlier, _)) = self.messages().find(is_open).filter(|(first, _)| *first < sequence) {
            return Err(format!("event {sequence} was handled before event {earlier} of its key"));
        }
        self.at(sequence).is_settled = true;
        Ok(())
    }
}
