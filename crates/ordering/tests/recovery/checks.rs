//! Compares the recovery with what the lost primary had done.

use std::collections::BTreeSet;

use crate::database::{Database, Delivery, Kept};
use crate::history::History;
use crate::service::{ABSENT, Design, Event, Kind, uses_rows};

pub(crate) struct Checks<'a> {
    history: &'a History,
    /// The entities whose lost history no recovery can know. `sagamesh::recovery` lists these limits.
    unknowable: BTreeSet<usize>,
    /// The entities with an event that has not reached the stream. The others can then look as if a delivery had been parked.
    cut_short: BTreeSet<usize>,
}

impl<'a> Checks<'a> {
    pub(crate) fn of(history: &'a History) -> Self {
        let standby = history.standby.as_ref().expect("the standby has stopped");
        let entity = |(sequence, _): Delivery| history.event(sequence).entity;
        let is_stored = |event: &Event| history.stream.contains(event);
        let mut unknowable = BTreeSet::new();
        let mut has_gap = BTreeSet::new();
        let mut cut_short = BTreeSet::new();
        for (delivery, events) in &history.primary.commits[standby.commits.len()..] {
            // The stream lacks all events of a transaction, and has one of a later transaction.
            if events.iter().any(is_stored) {
                unknowable.extend(has_gap.get(&entity(*delivery)));
            } else if !events.is_empty() {
                has_gap.insert(entity(*delivery));
            }
            if !events.iter().all(is_stored) {
                cut_short.insert(entity(*delivery));
                if history.event(delivery.0).design == Design::Rows {
                    unknowable.insert(entity(*delivery));
                }
            }
            // An operator has redriven a dead letter that published nothing, and might as well have discarded it.
            if standby.letters.get(delivery).is_some_and(|it| it.kept == Kept::Dead) && !events.iter().any(is_stored) {
                unknowable.insert(entity(*delivery));
            }
        }
        // A plain subscriber cannot be rehearsed, and its acknowledged delivery looks like one that had committed.
        let parked = history.lost_parkings.iter().filter(|parked| !standby.knows(**parked));
        unknowable.extend(parked.filter(|it| history.event(it.0).design == Design::Rows).map(|it| entity(*it)));
        Self { history, unknowable, cut_short }
    }

    fn is_knowable(&self, (sequence, _): Delivery) -> bool {
        !self.unknowable.contains(&self.history.event(sequence).entity)
    }

    fn is_whole(&self, events: &[Event]) -> bool {
        events.iter().all(|event| self.history.stream.contains(event))
    }

    /// A delivery is redone with its events. If it had not committed, it must not change those of one that had.
    pub(crate) fn before_commit(&self, now: &Database, delivery: Delivery, published: &[Event]) -> Result<(), String> {
        let primary = &self.history.primary;
        let event = self.history.event(delivery.0);
        let before = primary.published_by(delivery);
        if !self.is_knowable(delivery) {
            return Ok(());
        }
        if before.is_some_and(|before| before != published && self.is_whole(before)) {
            return Err(format!("{delivery:?} is redone with other events"));
        }
        let changes_rows = uses_rows(delivery.1) && now.run(delivery, event, None).0 != now.rows[event.entity];
        let shows_parts = |it: &Event| it.entity == event.entity && it.kind == Kind::Aborted;
        let passed = primary.commits.iter().find(|(other, events)| {
            events.iter().any(shows_parts) && self.is_whole(events) && now.published_by(*other).is_none()
        });
        match passed.filter(|_| before.is_none() && changes_rows) {
            Some((other, _)) => Err(format!("{delivery:?} had not committed, and goes before {other:?}, which had")),
            None => Ok(()),
        }
    }

    pub(crate) fn before_hold(&self, cause: Delivery, now: &str) -> Result<(), String> {
        if self.is_knowable(cause) { Err(format!("{cause:?} could be redone, and is held: it {now}")) } else { Ok(()) }
    }

    pub(crate) fn in_the_end(&self, now: &Database) -> Result<(), String> {
        for (sequence, event) in (1..).zip(&self.history.stream).filter(|(at, _)| self.is_knowable((*at, ""))) {
            for &subscriber in event.subscribers() {
                let delivery = (sequence, subscriber);
                if !now.knows(delivery) || now.letters.contains_key(&delivery) != (subscriber == ABSENT) {
                    return Err(format!("{delivery:?} is forgotten"));
                }
            }
            let of_entity = now.commits.iter().flat_map(|(_, events)| events).filter(|it| it.entity == event.entity);
            let count = |kind| of_entity.clone().filter(|it| it.kind == kind).count();
            if let Kind::Done(part) = event.kind
                && count(Kind::Undo(part)) != count(Kind::Aborted)
            {
                return Err(format!("part {part} of {} is undone {} times", event.entity, count(Kind::Undo(part))));
            }
        }
        self.order(now)
    }

    /// A key's order holds for each subscriber, across those that keep it together, and across all if nothing was parked.
    fn order(&self, now: &Database) -> Result<(), String> {
        for (position, (first, _)) in now.commits.iter().enumerate().filter(|(_, (it, _))| self.is_knowable(*it)) {
            let was_parked = self.history.has_parked || self.cut_short.contains(&self.history.event(first.0).entity);
            let is_overtaken = |(other, _): &&(Delivery, Vec<Event>)| {
                let are_ordered =
                    other.1 == first.1 || now.key_order.includes(other.1) && now.key_order.includes(first.1);
                let are_of_rows = !was_parked && uses_rows(other.1) && uses_rows(first.1);
                other.0 < first.0
                    && self.history.event(other.0).key == self.history.event(first.0).key
                    && (are_ordered || are_of_rows)
            };
            if let Some((other, _)) = now.commits[position..].iter().find(is_overtaken) {
                return Err(format!("{first:?} overtakes {other:?} of its key"));
            }
        }
        Ok(())
    }
}
