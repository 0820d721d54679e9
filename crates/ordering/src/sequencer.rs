//! Follows the numbers that the consumer gives its deliveries.
//!
//! From a position that the server has reported, consecutive numbers prove that no event was missed. Deliveries can overtake
//! each other, since they answer the requests of different replicas over different routes. So one that comes early waits a
//! moment for those before it. If they do not come, or a number is used again, the chain is broken until the server reports a
//! new position.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::message::Position;

/// How long a delivery may trail a later one before it counts as lost.
pub const OVERTAKEN_FOR: Duration = Duration::from_millis(500);

/// How far a consumer has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ConsumerPosition {
    /// The number of a delivery. Redeliveries are numbered too, and a rewind begins again at 1.
    pub number: u64,
    /// The stream sequence up to which events had been delivered by then.
    pub sequence: u64,
}

/// The consumer's metadata of one delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delivery {
    /// See [`ConsumerPosition::number`].
    pub number: u64,
    /// The event's place in the stream.
    pub position: Position,
}

/// The meaning of a delivery's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// The sequencer has accounted for it, so it may be used now.
    Accepted,
    /// It is ahead of its turn: pass it to [`Sequencer::hold`].
    Early,
    /// The consumer was rewound, which has broken the chain.
    Rewound,
}

#[derive(Debug)]
pub(crate) struct Sequencer<M> {
    /// The end of the chain: every delivery up to here has arrived, or came before the chain's start.
    end: ConsumerPosition,
    state: State,
    /// Deliveries that wait for a lower number, each with its time of arrival.
    early: BTreeMap<u64, (Instant, Delivery, M)>,
    /// The number of the delivery that arrived last.
    latest: u64,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// The chain starts after the number `start`. Deliveries up to that may still be on their way until `settled_at`.
    Intact { start: u64, settled_at: Instant },
    /// A new position may be asked for from this time on.
    Broken { locate_at: Instant },
}

impl<M> Sequencer<M> {
    /// Starts a chain at a position that was asked for at the time `asked_at`.
    pub(crate) fn new(start: ConsumerPosition, asked_at: Instant) -> Self {
        let state = State::Intact { start: start.number, settled_at: asked_at + OVERTAKEN_FOR };
        Self { end: start, state, early: BTreeMap::new(), latest: start.number }
    }

    /// The stream sequence that the chain has reached.
    pub(crate) fn reached(&self) -> u64 {
        self.end.sequence
    }

    pub(crate) fn is_intact(&self) -> bool {
        matches!(self.state, State::Intact { .. })
    }

    /// Records the arrival of a delivery of any bucket.
    pub(crate) fn arrive(&mut self, delivery: Delivery, now: Instant) -> Arrival {
        let Delivery { number, position } = delivery;
        self.latest = number;
        let State::Intact { start, settled_at } = self.state else {
            return if number == 1 { self.rewound(now) } else { Arrival::Accepted };
        };
        if number == 1 && !self.early.is_empty() {
            // The held deliveries may be from before a rewind, and would then continue the chain across a gap.
            self.rewound(now)
        } else if number == self.end.number + 1 {
            self.extend(delivery);
            Arrival::Accepted
        } else if number > self.end.number && !self.early.contains_key(&number) {
            Arrival::Early
        } else if number > 1 && number <= start && position.sequence <= self.end.sequence && now < settled_at {
            Arrival::Accepted
        } else {
            self.rewound(now)
        }
    }

    /// Deliveries from before the rewind may still be on their way. They must arrive before the next chain starts, or their
    /// numbers could be taken for its own.
    fn rewound(&mut self, now: Instant) -> Arrival {
        self.break_chain(now + OVERTAKEN_FOR);
        Arrival::Rewound
    }

    fn extend(&mut self, Delivery { number, position }: Delivery) {
        self.end = ConsumerPosition { number, sequence: self.end.sequence.max(position.sequence) };
    }

    /// Keeps an early delivery until its turn.
    pub(crate) fn hold(&mut self, delivery: Delivery, message: M, now: Instant) {
        self.early.insert(delivery.number, (now, delivery, message));
    }

    /// Takes a held delivery whose turn has come. A broken chain gives up all of them.
    pub(crate) fn release(&mut self) -> Option<M> {
        let is_intact = self.is_intact();
        let first = self.early.first_entry().filter(|first| !is_intact || *first.key() == self.end.number + 1)?;
        let (_, delivery, message) = first.remove();
        if is_intact {
            self.extend(delivery);
        }
        Some(message)
    }

    /// When the delivery that the chain waits for counts as lost.
    pub(crate) fn lost_at(&self) -> Option<Instant> {
        self.early.first_key_value().map(|(_, (arrived_at, ..))| *arrived_at + OVERTAKEN_FOR)
    }

    /// Stops trusting the numbers. A new position is asked for at the time `locate_at`.
    pub(crate) fn break_chain(&mut self, locate_at: Instant) {
        self.state = State::Broken { locate_at };
    }

    /// When to ask the server for a new position, if the chain is broken.
    pub(crate) fn locate_at(&self) -> Option<Instant> {
        match self.state {
            State::Intact { .. } => None,
            State::Broken { locate_at } => Some(locate_at),
        }
    }

    /// The number of the delivery that arrived last.
    pub(crate) fn latest(&self) -> u64 {
        self.latest
    }
}

#[cfg(test)]
mod tests {
    use super::Arrival::{Accepted, Early, Rewound};
    use super::*;

    fn delivery(number: u64, sequence: u64) -> Delivery {
        Delivery { number, position: Position { bucket: 0, sequence } }
    }

    fn at_ten(now: Instant) -> Sequencer<&'static str> {
        Sequencer::new(ConsumerPosition { number: 10, sequence: 100 }, now)
    }

    #[test]
    fn an_early_delivery_waits_for_those_before_it() {
        let now = Instant::now();
        let mut sequencer = at_ten(now);
        assert_eq!(sequencer.arrive(delivery(12, 120), now), Early);
        sequencer.hold(delivery(12, 120), "twelfth", now);
        assert_eq!((sequencer.release(), sequencer.reached()), (None, 100));
        assert_eq!(sequencer.lost_at(), Some(now + OVERTAKEN_FOR));
        assert_eq!(sequencer.arrive(delivery(11, 90), now), Accepted, "a redelivery");
        assert_eq!((sequencer.release(), sequencer.reached(), sequencer.lost_at()), (Some("twelfth"), 120, None));
    }

    #[test]
    fn the_first_number_behind_held_deliveries_is_a_rewind() {
        let now = Instant::now();
        let mut sequencer = Sequencer::new(ConsumerPosition::default(), now);
        assert_eq!(sequencer.arrive(delivery(2, 90), now), Early);
        sequencer.hold(delivery(2, 90), "from before the rewind", now);
        assert_eq!(sequencer.arrive(delivery(1, 5), now), Rewound);
    }

    #[test]
    fn a_low_number_is_a_rewind_unless_it_was_on_its_way_when_the_chain_started() {
        let now = Instant::now();
        for (number, sequence, after, arrival) in [
            (9, 95, Duration::ZERO, Accepted),
            (9, 95, OVERTAKEN_FOR, Rewound),
            (9, 101, Duration::ZERO, Rewound),
            (1, 5, Duration::ZERO, Rewound),
        ] {
            let mut sequencer = at_ten(now);
            assert_eq!(sequencer.arrive(delivery(number, sequence), now + after), arrival, "{number}, {after:?}");
            assert_eq!(sequencer.is_intact(), arrival == Accepted);
        }
    }
}
