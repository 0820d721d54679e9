//! Runs the service from a seed until its database fails. A standby has stopped following it on the way.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use uuid::Uuid;

use crate::database::{Database, Delivery, Kept, KeyOrder};
use crate::service::{ABSENT, Design, Event, Kind, uses_rows};

const DESIGNS: [Design; 5] = [Design::PartKeys, Design::UndoByOrder, Design::OneKey, Design::Rows, Design::Account];

pub(crate) struct History {
    pub(crate) seed: u64,
    pub(crate) is_traced: bool,
    pub(crate) stream: Vec<Event>,
    pub(crate) primary: Database,
    pub(crate) standby: Option<Database>,
    /// The deliveries that are not acknowledged.
    pub(crate) lanes: Vec<Delivery>,
    /// The deliveries that the primary has parked after the standby had stopped.
    pub(crate) lost_parkings: BTreeSet<Delivery>,
    /// Whether a delivery of a subscriber that the build has was ever parked.
    pub(crate) has_parked: bool,
    /// The deliveries that fail until a tick.
    troubles: BTreeMap<Delivery, u32>,
    outbox: Vec<Event>,
    /// The ids of the service's events, in the order of their commits.
    pub(crate) committed: Vec<Uuid>,
    /// The events that other services have yet to publish.
    owed: Vec<Event>,
    last_id: u128,
    tick: u32,
    /// How many deliveries in a hundred have trouble, and how often in a hundred such a one is parked.
    rates: (u32, u32),
    rng: Rng,
}

impl History {
    pub(crate) fn draw(seed: u64, is_traced: bool) -> Self {
        let mut rng = Rng::with_seed(seed);
        let key_order = KeyOrder { is_across_subscribers: rng.bool(), except: ["", "mail", "audit"][rng.usize(..3)] };
        let entities = rng.usize(1..=3);
        let mut history = Self {
            seed,
            is_traced,
            stream: Vec::new(),
            primary: Database::new(key_order, entities),
            standby: None,
            lanes: Vec::new(),
            lost_parkings: BTreeSet::new(),
            has_parked: false,
            troubles: BTreeMap::new(),
            outbox: Vec::new(),
            committed: Vec::new(),
            owed: Vec::new(),
            last_id: 0,
            tick: 0,
            rates: ([0, 15, 30, 50][rng.usize(..4)], [0, 10, 50, 90][rng.usize(..4)]),
            rng,
        };
        history.trace(format_args!("{key_order:?}"));
        (0..entities).for_each(|entity| history.begin(entity));
        let ticks = history.rng.u32(30..100) * entities as u32;
        let standby_stops = if history.rng.u8(..3) == 0 { 0 } else { history.rng.u32(..ticks) };
        let stops_at_backlog = history.rng.u8(..4) > 0;
        for tick in 0..ticks {
            history.tick = tick;
            let has_backlog = history.primary.letters.keys().any(|(_, subscriber)| uses_rows(subscriber));
            if history.standby.is_none() && (tick == standby_stops || stops_at_backlog && has_backlog) {
                history.stop_standby();
            }
            history.act();
        }
        // The relay is seldom far behind.
        if history.rng.u8(..4) > 0 {
            history.relay_all();
        }
        history
    }

    pub(crate) fn event(&self, sequence: u64) -> &Event {
        &self.stream[sequence as usize - 1]
    }

    pub(crate) fn trace(&self, line: std::fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{line}");
        }
    }

    fn begin(&mut self, entity: usize) {
        let design = DESIGNS[self.rng.usize(..DESIGNS.len())];
        if design == Design::Account {
            for _ in 0..self.rng.u8(3..10) {
                let kind = Kind::Entered { is_deposit: self.rng.bool(), is_loud: self.rng.u8(..3) == 0 };
                self.owe(kind, entity, design);
            }
        } else {
            let parts = self.rng.u8(2..=5);
            self.owe(Kind::Placed(parts), entity, design);
        }
    }

    fn owe(&mut self, kind: Kind, entity: usize, design: Design) {
        self.last_id += 1;
        self.owed.push(Event::new(Uuid::from_u128(self.last_id), kind, entity, design));
    }

    fn stop_standby(&mut self) {
        // The standby's own outbox is not the recovery's concern.
        self.relay_all();
        self.trace(format_args!("the standby stops"));
        self.standby = Some(self.primary.clone());
    }

    fn act(&mut self) {
        match self.rng.u8(..20) {
            0..=4 if !self.owed.is_empty() => {
                let event = self.owed.swap_remove(self.rng.usize(..self.owed.len()));
                self.store(event);
            }
            5..=9 if !self.outbox.is_empty() => self.relay(),
            10..=13 if self.primary.letters.keys().any(|letter| letter.1 != ABSENT) => self.run_letter(),
            _ if !self.lanes.is_empty() => self.run_lane(),
            _ if !self.outbox.is_empty() => self.relay(),
            _ => {}
        }
    }

    /// Publishes the oldest event of any one key.
    fn relay(&mut self) {
        let key = &self.outbox[self.rng.usize(..self.outbox.len())].key;
        let oldest = self.outbox.iter().position(|event| event.key == *key).expect("the key has an event");
        let event = self.outbox.remove(oldest);
        self.store(event);
    }

    fn relay_all(&mut self) {
        while !self.outbox.is_empty() {
            self.relay();
        }
    }

    fn store(&mut self, event: Event) {
        let sequence = self.stream.len() as u64 + 1;
        let entity = event.entity;
        let design = event.design;
        self.trace(format_args!("{sequence}: {:?} of {} ({design:?})", event.kind, event.key));
        for subscriber in event.subscribers() {
            self.lanes.push((sequence, subscriber));
            if self.rng.u32(..100) < self.rates.0 {
                self.troubles.insert((sequence, subscriber), self.tick + self.rng.u32(3..50));
            }
        }
        match (event.kind, self.rng.u8(..12)) {
            (Kind::Asked(part), 0 | 1) => self.owe(Kind::Refused(part), entity, design),
            (Kind::Asked(part), _) | (Kind::Done(part), 0) => self.owe(Kind::Done(part), entity, design),
            (Kind::Done(_), 1) => self.owe(Kind::Expired, entity, design),
            (Kind::Done(_) | Kind::Placed(_), 2 | 3) => self.owe(Kind::Inquired, entity, design),
            _ => {}
        }
        self.stream.push(event);
    }

    /// Delivers the first message of any one key to the subscribers that have not settled it, or queues the key's backlog.
    fn run_lane(&mut self) {
        let (sequence, _) = self.lanes[self.rng.usize(..self.lanes.len())];
        let key = self.event(sequence).key.clone();
        let lane: Vec<Delivery> = self.lanes.iter().copied().filter(|(at, _)| self.event(*at).key == key).collect();
        let is_queued = self.rng.u32(..400) < self.rates.1;
        for &delivery in lane.iter().filter(|(at, _)| is_queued || *at == lane[0].0) {
            let kept = match self.primary.obstacle(delivery, &key) {
                _ if delivery.1 == ABSENT => Some(Kept::Parked),
                None if is_queued => Some(Kept::Holding),
                None if self.has_trouble(delivery) && self.rng.u32(..100) >= self.rates.1 => continue,
                None if self.has_trouble(delivery) => Some(self.draw_kept()),
                obstacle => obstacle,
            };
            self.lanes.retain(|other| *other != delivery);
            match kept {
                Some(kept) => self.keep(delivery, kept),
                None => self.commit(delivery),
            }
        }
    }

    /// Retries any one dead letter whose turn it is. An operator seldom redrives one.
    fn run_letter(&mut self) {
        let letters = &self.primary.letters;
        let runnable = Vec::from_iter(letters.iter().filter(|(delivery, _)| delivery.1 != ABSENT));
        // The earlier of two is more often at the head of its key.
        let (&delivery, letter) = runnable[self.rng.usize(..runnable.len()).min(self.rng.usize(..runnable.len()))];
        let is_queued_behind = letter.kept == Kept::Holding
            && letters
                .range(..(delivery.0, ""))
                .any(|(_, other)| other.key == letter.key && other.kept == Kept::Holding);
        let is_waiting = is_queued_behind || self.primary.obstacle(delivery, &letter.key).is_some();
        if is_waiting || letter.kept == Kept::Dead && self.rng.bool() {
            return;
        }
        if !self.has_trouble(delivery) {
            self.commit(delivery);
        } else if letter.kept != Kept::Dead && self.rng.u8(..4) == 0 {
            let kept = if self.rng.bool() { Kept::Parked } else { Kept::Dead };
            self.keep(delivery, kept);
        }
    }

    fn draw_kept(&mut self) -> Kept {
        [Kept::Holding, Kept::Holding, Kept::Parked, Kept::Parked, Kept::Dead][self.rng.usize(..5)]
    }

    fn has_trouble(&self, delivery: Delivery) -> bool {
        self.troubles.get(&delivery).is_some_and(|until| self.tick < *until)
    }

    fn keep(&mut self, delivery: Delivery, kept: Kept) {
        self.trace(format_args!("    {delivery:?} is {kept:?}"));
        self.has_parked |= delivery.1 != ABSENT;
        if self.standby.is_some() && uses_rows(delivery.1) {
            self.lost_parkings.insert(delivery);
        }
        let key = self.event(delivery.0).key.clone();
        self.primary.keep(delivery, &key, kept);
    }

    fn commit(&mut self, delivery: Delivery) {
        let published = self.primary.commit(delivery, &self.stream[delivery.0 as usize - 1]);
        self.trace(format_args!("    {delivery:?} commits {:?}", Vec::from_iter(published.iter().map(|it| it.kind))));
        self.committed.extend(published.iter().map(|event| event.id));
        self.outbox.extend(published);
    }
}
