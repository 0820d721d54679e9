//! The service's database: its rows, its inbox, its dead letters, and the rules by which a delivery is claimed.

use std::collections::BTreeMap;

use crate::service::{self, ABSENT, Event, Rows};

/// A stream sequence and a subscriber.
pub(crate) type Delivery = (u64, &'static str);

/// The service's setting for a key's order.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyOrder {
    pub(crate) is_across_subscribers: bool,
    /// The subscriber that has opted out.
    pub(crate) except: &'static str,
}

impl KeyOrder {
    pub(crate) fn includes(self, subscriber: &str) -> bool {
        self.is_across_subscribers && subscriber != self.except && subscriber != ABSENT
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kept {
    /// It is queued, or was a retry for which its lane had no room. It holds back its key for every subscriber.
    Holding,
    Parked,
    Dead,
}

#[derive(Debug, Clone)]
pub(crate) struct Letter {
    pub(crate) id: i64,
    pub(crate) key: String,
    pub(crate) kept: Kept,
}

#[derive(Debug, Clone)]
pub(crate) struct Database {
    pub(crate) key_order: KeyOrder,
    pub(crate) rows: Vec<Rows>,
    /// The settled deliveries in the order of their commits, with the events that each published.
    pub(crate) commits: Vec<(Delivery, Vec<Event>)>,
    pub(crate) letters: BTreeMap<Delivery, Letter>,
    last_letter: i64,
}

impl Database {
    pub(crate) fn new(key_order: KeyOrder, entities: usize) -> Self {
        let rows = vec![Rows::default(); entities];
        Self { key_order, rows, commits: Vec::new(), letters: BTreeMap::new(), last_letter: 0 }
    }

    /// The events that a delivery has published, if it is settled.
    pub(crate) fn published_by(&self, delivery: Delivery) -> Option<&[Event]> {
        self.commits.iter().find(|(settled, _)| *settled == delivery).map(|(_, events)| events.as_slice())
    }

    /// Whether the delivery is settled or is a dead letter.
    pub(crate) fn knows(&self, delivery: Delivery) -> bool {
        self.letters.contains_key(&delivery) || self.published_by(delivery).is_some()
    }

    /// How a delivery would be kept, if a dead letter is in its way. The claim of a dead letter ignores the key's queue.
    pub(crate) fn obstacle(&self, delivery: Delivery, key: &str) -> Option<Kept> {
        let (sequence, subscriber) = delivery;
        let is_letter = self.letters.contains_key(&delivery);
        let earlier = || self.letters.range(..(sequence, "")).filter(|(_, letter)| letter.key == key);
        let is_bound = |other| other == subscriber || [other, subscriber].iter().all(|it| self.key_order.includes(it));
        if !is_letter && earlier().any(|(_, letter)| letter.kept == Kept::Holding) {
            return Some(Kept::Holding);
        }
        earlier().any(|((_, other), _)| is_bound(*other)).then_some(Kept::Parked)
    }

    pub(crate) fn keep(&mut self, delivery: Delivery, key: &str, kept: Kept) {
        self.last_letter += 1;
        let letter = Letter { id: self.last_letter, key: key.to_owned(), kept };
        self.letters.entry(delivery).or_insert(letter).kept = kept;
    }

    /// Runs a handler on a copy of its rows.
    pub(crate) fn run(&self, (_, subscriber): Delivery, event: &Event, found: Option<&Rows>) -> (Rows, Vec<Event>) {
        let mut rows = found.unwrap_or(&self.rows[event.entity]).clone();
        let published = service::handle(&mut rows, event, subscriber, self.key_order.is_across_subscribers);
        (rows, published)
    }

    /// Handles a delivery, and returns the events that it has published.
    pub(crate) fn commit(&mut self, delivery: Delivery, event: &Event) -> Vec<Event> {
        assert!(self.published_by(delivery).is_none(), "{delivery:?} is handled twice");
        let (rows, published) = self.run(delivery, event, None);
        self.rows[event.entity] = rows;
        self.letters.remove(&delivery);
        self.commits.push((delivery, published.clone()));
        published
    }
}
