//! One replica's share of the buckets: takes them over, admits their messages to the lanes, and releases them.

use std::collections::BTreeMap;
use std::time::Instant;

use uuid::Uuid;

use crate::buckets::Buckets;
use crate::catch_up::{Missing, Read};
use crate::group::{Announcement, BEAT_EVERY, Group};
use crate::lanes::Lanes;
use crate::message::{Message, Position};
use crate::progress::Progress;
use crate::role::{Health, Role};
use crate::sequencer::{Arrival, ConsumerPosition, Delivery, Sequencer};

/// One replica's share of the buckets.
#[derive(Debug)]
pub struct Share<M> {
    group: Group,
    sequencer: Sequencer<M>,
    progress: Progress,
    role: Role,
    owned: Buckets,
    /// Buckets that it no longer owns, and whose last handlers are still running.
    releasing: Buckets,
    /// The buckets that it held at its latest announcement.
    announced: Buckets,
    asking: Asking<M>,
    /// Messages of owned buckets that are not live yet, by stream sequence.
    fenced: BTreeMap<u64, M>,
    /// See [`Announcement::attempted`].
    attempted: Vec<u64>,
    next_beat: Instant,
    must_announce: bool,
}

/// The request whose answer a replica waits for.
#[derive(Debug)]
enum Asking<M> {
    /// None. After a failure, the next waits until this time.
    Nothing(Option<Instant>),
    /// The consumer's position. Deliveries that arrive meanwhile may come after it, so they are kept with their times.
    Position { asked_at: Instant, latest: u64, arrived: Vec<(Instant, Delivery, M)> },
    /// The missing events of these buckets.
    Events(Buckets),
}

/// A question to the broker. It replaces an earlier one that is still unanswered.
#[derive(Debug)]
pub enum Request {
    /// Look up the consumer's latest delivery, and call [`Share::located`].
    Locate,
    /// Run [`catch_up::read`](crate::catch_up::read), and call [`Share::caught_up`].
    Read(Missing),
}

/// The work that an update leaves to its caller.
#[derive(Debug)]
pub struct Update<M> {
    /// To be sent to all replicas, this one included.
    pub announcement: Option<Announcement>,
    /// To be answered; on a failure, call [`Share::failed`].
    pub request: Option<Request>,
    /// Messages that were taken out of the lanes. Their next owner reads them from the stream.
    pub released: Vec<M>,
}

impl<M: Message> Share<M> {
    /// For a replica that receives every delivery after `position`.
    pub fn new(replica: Uuid, position: ConsumerPosition, are_others_pulling: bool, now: Instant) -> Self {
        Self {
            group: Group::new(replica),
            sequencer: Sequencer::new(position, now),
            progress: Progress::new(position.sequence),
            role: Role::first(are_others_pulling, now),
            owned: Buckets::NONE,
            releasing: Buckets::NONE,
            announced: Buckets::NONE,
            asking: Asking::Nothing(None),
            fenced: BTreeMap::new(),
            attempted: Vec::new(),
            next_beat: now,
            must_announce: false,
        }
    }

    /// Continues with a new pull, which receives every delivery after `position`.
    pub fn resume(&mut self, position: ConsumerPosition, now: Instant) {
        self.fence(Buckets::ALL);
        self.fenced.clear();
        self.start_chain(position, now);
    }

    /// The number of buckets that this replica owns.
    pub fn buckets(&self) -> usize {
        self.owned.len()
    }

    /// Whether another replica could take this one's buckets.
    pub fn has_available_peer(&self) -> bool {
        self.group.has_available_peer()
    }

    /// Records a delivery of any bucket. `message` is called only if this replica may need it.
    pub fn deliver(&mut self, delivery: Delivery, message: impl FnOnce() -> M, lanes: &mut Lanes<M>, now: Instant) {
        if let Asking::Position { arrived, .. } = &mut self.asking {
            return arrived.push((now, delivery, message()));
        }
        match self.sequencer.arrive(delivery, now) {
            // Its bucket may come to this replica before its turn.
            Arrival::Early => return self.sequencer.hold(delivery, message(), now),
            Arrival::Accepted => {}
            Arrival::Rewound => {
                self.progress.rewound();
                self.asking = Asking::Nothing(None);
            }
        }
        if self.owned.contains(delivery.position.bucket) {
            self.admit(message(), lanes);
        }
        self.admit_held(lanes);
    }

    fn admit_held(&mut self, lanes: &mut Lanes<M>) {
        while let Some(message) = self.sequencer.release() {
            self.admit(message, lanes);
        }
    }

    /// Queues a message of an owned bucket, or keeps it back until the bucket is live.
    fn admit(&mut self, message: M, lanes: &mut Lanes<M>) {
        let Position { bucket, sequence } = message.position();
        if self.progress.live().contains(bucket) {
            lanes.push(message);
        } else if self.owned.contains(bucket) {
            self.fenced.entry(sequence).or_insert(message);
        }
    }

    /// Records an announcement, which may be this replica's own.
    pub fn receive(&mut self, from: &Announcement) {
        self.must_announce |= self.group.is_newcomer(from);
        let theirs = self.group.receive(from) - (self.owned | self.releasing);
        self.progress.follow(theirs, &from.settled, &from.interrupted);
        self.progress.add_attempted(&from.attempted);
    }

    /// Reports a message that has left its lane unsettled, so that later events of its key do not pass it.
    pub fn lost(&mut self, position: Position) {
        self.attempted.push(position.sequence);
        self.role = Role::StartingOver;
    }

    /// When [`Share::update`] must be called, if nothing happens before.
    pub fn due_at(&self) -> Instant {
        let ask_at = match self.asking {
            Asking::Nothing(retry_at) => retry_at.max(self.sequencer.locate_at()),
            Asking::Position { .. } | Asking::Events(_) => None,
        };
        [self.role.ends_at(), self.sequencer.lost_at(), ask_at].into_iter().flatten().fold(self.next_beat, Instant::min)
    }

    /// Takes over and releases buckets. Call it after everything that happens, and before messages are started.
    pub fn update(
        &mut self,
        lanes: &mut Lanes<M>,
        running: impl Iterator<Item = Position> + Clone,
        health: Health,
        now: Instant,
    ) -> Update<M> {
        if now >= self.next_beat {
            self.next_beat = now + BEAT_EVERY;
            self.must_announce = true;
            self.progress.orphaned(self.group.tick(), self.sequencer.reached());
        }
        if self.sequencer.lost_at().is_some_and(|at| at <= now) {
            self.fence(Buckets::ALL);
            self.sequencer.break_chain(now);
            self.admit_held(lanes);
        }
        let held = self.owned | self.releasing;
        let role = self.role.next(health, self.has_available_peer(), !held.is_empty(), now);
        self.must_announce |= std::mem::replace(&mut self.role, role) != role;
        self.own(if role == Role::Working { self.group.owned(held) } else { Buckets::NONE });
        if role == Role::StartingOver {
            self.progress.forget();
        }
        let released = if self.releasing.is_empty() { Vec::new() } else { self.release(lanes, running.clone()) };
        let announcement = std::mem::take(&mut self.must_announce)
            .then(|| self.announcement(lanes.waiting().map(Message::position).chain(running)));
        Update { announcement, request: self.request(now), released }
    }

    fn fence(&mut self, buckets: Buckets) {
        self.progress.fence(buckets, self.sequencer.reached());
    }

    fn own(&mut self, owned: Buckets) {
        if owned == self.owned {
            return;
        }
        self.fence(self.owned - owned);
        self.fenced.retain(|_, message| owned.contains(message.position().bucket));
        if let Asking::Events(buckets) = &mut self.asking {
            *buckets = *buckets & owned;
        }
        self.releasing = (self.releasing | self.owned) - owned;
        self.owned = owned;
        self.must_announce = true;
    }

    /// Drops the queued messages of buckets that have another owner now.
    fn release(&mut self, lanes: &mut Lanes<M>, running: impl Iterator<Item = Position>) -> Vec<M> {
        let released = lanes.drain_if(|head| self.releasing.contains(head.position().bucket));
        // A takeover asks for a redelivery, which queues behind the event if that is running. Such a copy is no attempt.
        let mut originals = BTreeMap::new();
        for message in &released {
            self.progress.dropped(message.position());
            let sequence = message.position().sequence;
            let first = *originals.entry(sequence).or_insert(message);
            let original = if message.is_copy_of(first) { first } else { message };
            if original.may_have_run() {
                self.attempted.push(sequence);
            }
        }
        self.releasing = self.releasing & running.map(|position| Buckets::only(position.bucket)).collect();
        self.must_announce |= self.releasing.is_empty();
        released
    }

    fn announcement(&mut self, unsettled: impl Iterator<Item = Position>) -> Announcement {
        let mut settled = self.progress.complete(self.sequencer.reached());
        for Position { bucket, sequence } in unsettled {
            settled[bucket] = settled[bucket].min(sequence.saturating_sub(1));
        }
        self.progress.add_attempted(&self.attempted);
        let held = self.owned | self.releasing;
        Announcement {
            is_available: matches!(self.role, Role::Joining(_) | Role::Working),
            held,
            released: std::mem::replace(&mut self.announced, held) - held,
            settled,
            interrupted: self.progress.interrupted().to_vec(),
            attempted: std::mem::take(&mut self.attempted),
            ..self.group.announcement()
        }
    }

    /// A broken chain needs a new position. After that, the fenced buckets are read up to the end of the chain.
    fn request(&mut self, now: Instant) -> Option<Request> {
        let Asking::Nothing(retry_at) = self.asking else { return None };
        if retry_at.max(self.sequencer.locate_at()).is_some_and(|at| now < at) {
            return None;
        }
        if !self.sequencer.is_intact() {
            self.asking = Asking::Position { asked_at: now, latest: self.sequencer.latest(), arrived: Vec::new() };
            return Some(Request::Locate);
        }
        let buckets = self.owned - self.progress.live();
        let until = self.sequencer.reached();
        if buckets.is_empty() {
            self.asking = Asking::Nothing(None);
            return None;
        }
        self.asking = Asking::Events(buckets);
        let after = (0..).zip(self.progress.complete(until)).map(|(bucket, at)| buckets.contains(bucket).then_some(at));
        Some(Request::Read(Missing { after: after.collect(), until }))
    }

    /// Reports that the request could not be answered.
    pub fn failed(&mut self, lanes: &mut Lanes<M>, now: Instant) {
        let asking = std::mem::replace(&mut self.asking, Asking::Nothing(Some(now + BEAT_EVERY)));
        if let Asking::Position { arrived, .. } = asking {
            self.deliver_all(arrived, lanes);
        }
    }

    /// Answers [`Request::Locate`].
    pub fn located(&mut self, position: ConsumerPosition, lanes: &mut Lanes<M>, now: Instant) {
        let Asking::Position { asked_at, latest, arrived } = &mut self.asking else { return };
        // A server of a cluster that has just restarted can answer before the leader, with an old or empty position. Order
        // would hold from there too, but the unsettled events would wait for the next delivery.
        if position.number < *latest {
            return self.failed(lanes, now);
        }
        let asked_at = *asked_at;
        let arrived = std::mem::take(arrived);
        self.start_chain(position, asked_at);
        self.deliver_all(arrived, lanes);
    }

    fn deliver_all(&mut self, arrived: Vec<(Instant, Delivery, M)>, lanes: &mut Lanes<M>) {
        for (arrived_at, delivery, message) in arrived {
            self.deliver(delivery, || message, lanes, arrived_at);
        }
    }

    fn start_chain(&mut self, position: ConsumerPosition, asked_at: Instant) {
        // A restored stream uses its sequences again.
        if position.sequence < self.sequencer.reached() {
            self.progress.forget();
        }
        // Messages beyond the position were delivered before a rewind. They would pass the events that are delivered again.
        self.fenced.retain(|sequence, _| *sequence <= position.sequence);
        self.sequencer = Sequencer::new(position, asked_at);
        self.asking = Asking::Nothing(None);
    }

    /// Answers [`Request::Read`]: queues the events that were read and the deliveries that were kept back, in stream order.
    ///
    /// Returns the sequences to ask the consumer to deliver again, because only a delivery can be acknowledged.
    pub fn caught_up(&mut self, Read { events, floor, until }: Read<M>, lanes: &mut Lanes<M>) -> Vec<u64> {
        let Asking::Events(buckets) = self.asking else { return Vec::new() };
        self.asking = Asking::Nothing(None);
        let mut undelivered = Vec::new();
        for (sequence, unsettled) in events {
            if !self.fenced.contains_key(&sequence) {
                undelivered.push(sequence);
            }
            let Some(mut event) = unsettled.filter(|event| buckets.contains(event.position().bucket)) else { continue };
            if self.progress.may_have_run(event.position()) {
                event.mark_as_tried();
            }
            if let Some(delivery) = self.fenced.remove(&sequence).filter(|delivery| delivery.is_copy_of(&event)) {
                event.merge(delivery);
            }
            self.fenced.insert(sequence, event);
        }
        // A new chain starts only while nothing is being read, so an intact one is the one that the read began with.
        let is_live = self.sequencer.is_intact();
        self.progress.read(buckets, until, is_live);
        self.progress.forget_attempted_until(floor);
        let is_free = |Position { bucket, sequence }| buckets.contains(bucket) && (is_live || sequence <= until);
        self.fenced.extract_if(.., |_, message| is_free(message.position())).for_each(|(_, free)| lanes.push(free));
        // These keys have stood still during the takeover, and would now also wait for this replica's own backlog.
        lanes.start_first(|head| buckets.contains(head.position().bucket));
        undelivered
    }

    /// The number of the latest delivery that has arrived.
    pub fn latest_number(&self) -> u64 {
        self.sequencer.latest()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lanes::tests::{Numbered, message, redelivered};

    fn update(share: &mut Share<Numbered>, now: Instant) -> Announcement {
        let health = Health { can_work: true, is_cut_off: false, is_database_new: false };
        share.update(&mut Lanes::default(), std::iter::empty(), health, now).announcement.unwrap()
    }

    #[test]
    fn a_redelivered_copy_of_a_released_event_is_no_attempt() {
        let position = ConsumerPosition { number: 0, sequence: 0 };
        let mut share = Share::new(Uuid::nil(), position, false, Instant::now());
        let mut lanes = Lanes::default();
        lanes.push(message("a", 1));
        let running = lanes.start().unwrap();
        lanes.push(redelivered("a", 1));
        lanes.push(redelivered("b", 2));
        lanes.restore(vec![running]);

        share.releasing = Buckets::ALL;
        assert_eq!(share.release(&mut lanes, std::iter::empty()).len(), 3);
        assert_eq!(share.attempted, [2]);
    }

    /// A newcomer does not listen first if it looks at the consumer between two pull requests of the holder.
    #[test]
    fn a_handover_costs_no_attempt_if_the_newcomer_has_no_earlier_announcement() {
        let begun = Instant::now();
        let position = |sequence| ConsumerPosition { number: sequence, sequence };
        let mut holder = Share::new(Uuid::nil(), position(0), false, begun);
        update(&mut holder, begun);
        let now = begun + BEAT_EVERY;
        assert_eq!(update(&mut holder, now).held, Buckets::ALL);

        let mut newcomer = Share::new(Uuid::max(), position(80), false, now);
        holder.receive(&update(&mut newcomer, now));
        let answer = update(&mut holder, now);
        assert_eq!(answer.held.len(), 32);
        newcomer.receive(&answer);
        let may_have_run = |bucket: &usize| newcomer.progress.may_have_run(Position { bucket: *bucket, sequence: 80 });
        assert_eq!(Buckets::ALL.iter().filter(may_have_run).count(), 0);
    }
}
