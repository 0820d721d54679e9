//! One replica's share of the buckets: takes them over, admits their messages to the lanes, and releases them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream;
use async_nats::jetstream::consumer::Info;
use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::buckets::{Buckets, COUNT};
use super::catch_up::{CatchUp, Read};
use super::group::{Announcement, BEAT_EVERY, Group};
use super::intake::Intake;
use crate::base::context::ServiceContext;
use crate::base::metrics;
use crate::consumer::gate::Gate;
use crate::consumer::lanes::Lanes;
use crate::consumer::message::{Pending, Position, bucket_of};
use crate::delivery::{Delivery, Inbox, Registry};
use crate::nats::Broker;

/// How long a new replica listens before it joins, if others are pulling: two beats.
const LISTEN_FOR: Duration = BEAT_EVERY.saturating_mul(2);

/// How long a replica that has joined waits for answers before it takes buckets.
const ANSWERS_WITHIN: Duration = Duration::from_millis(100);

/// The name under which failed reads are reported.
const CATCH_UP_TASK: &str = "catch_up";

/// A running [`CatchUp::read`].
type ReadTask = AbortOnDropHandle<anyhow::Result<Option<Read>>>;

/// Whether the replica takes part in the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// It learns of the others until this time.
    Listening(Instant),
    /// It has announced itself, and takes no buckets until this time.
    Joining(Instant),
    Working,
    /// It cannot work, or is stopping.
    Resting,
    /// Its lanes can no longer be trusted. It rests until they are empty.
    StartingOver,
}

pub(in crate::consumer) struct Share<I: Inbox> {
    context: Arc<ServiceContext>,
    catch_up: Arc<CatchUp<I>>,
    gate: Arc<Gate>,
    group: Group,
    intake: Intake,
    role: Role,
    /// How often the database had been restarted or replaced when the lanes were last trusted.
    database_changes: u64,
    owned: Buckets,
    /// Buckets that it no longer owns, and whose last handlers are still running.
    releasing: Buckets,
    /// The running read, and the buckets that are waiting for it.
    reading: Option<(ReadTask, Buckets)>,
    /// Messages of owned buckets that are not live yet, by stream sequence.
    fenced: BTreeMap<u64, Pending<I::Context>>,
    /// See [`Announcement::attempted`].
    attempted: Vec<u64>,
    next_beat: Instant,
    must_announce: bool,
}

impl<I: Inbox> Share<I> {
    pub(in crate::consumer) fn new(
        broker: &Arc<Broker>,
        delivery: &Delivery<I>,
        registry: &Registry<I::Context>,
        gate: &Arc<Gate>,
        info: &Info,
    ) -> Self {
        let (context, now) = (Arc::clone(&delivery.context), Instant::now());
        let (broker, inbox, registry) = (Arc::clone(broker), delivery.inbox.clone(), registry.clone());
        Self {
            catch_up: Arc::new(CatchUp { name: context.name, broker, inbox, registry }),
            gate: Arc::clone(gate),
            group: Group::new(context.instance),
            intake: Intake::new(info.delivered.stream_sequence),
            role: if info.num_waiting > 0 { Role::Listening(now + LISTEN_FOR) } else { Role::Resting },
            database_changes: context.history.changes(),
            context,
            owned: Buckets::NONE,
            releasing: Buckets::NONE,
            reading: None,
            fenced: BTreeMap::new(),
            attempted: Vec::new(),
            next_beat: now,
            must_announce: false,
        }
    }

    /// Continues with a new pull, which began when the consumer was in the state `info`.
    pub(in crate::consumer) fn resume(&mut self, info: &Info) {
        self.intake.resume(info.delivered.consumer_sequence, info.delivered.stream_sequence);
        self.reading = None;
        self.fenced.clear();
    }

    pub(in crate::consumer) fn owns_buckets(&self) -> bool {
        !self.owned.is_empty()
    }

    pub(in crate::consumer) fn has_available_peer(&self) -> bool {
        self.group.has_available_peer()
    }

    /// Records a delivery, and returns whether it is for this replica.
    pub(in crate::consumer) fn accepts(&mut self, message: &jetstream::Message) -> bool {
        let Some(info) = message.info().ok().filter(|info| info.consumer == self.context.name) else { return false };
        self.intake.delivered(info.consumer_sequence, info.stream_sequence, info.delivered > 1);
        self.owned.contains(bucket_of(&message.subject))
    }

    /// Queues an accepted message, or keeps it back until its bucket is live.
    pub(in crate::consumer) fn admit(&mut self, pending: Pending<I::Context>, lanes: &mut Lanes<Pending<I::Context>>) {
        let Position { bucket, sequence } = pending.position();
        if self.intake.live().contains(bucket) {
            pending.queue(lanes);
        } else {
            self.fenced.entry(sequence).or_insert(pending);
        }
    }

    pub(in crate::consumer) fn receive(&mut self, announcement: &[u8]) {
        // An empty message only tests a permission.
        let Ok(from) = &serde_json::from_slice::<Announcement>(announcement) else { return };
        self.must_announce |= self.group.is_newcomer(from);
        let theirs = self.group.receive(from) - (self.owned | self.releasing);
        self.intake.follow(theirs, &from.settled, &from.interrupted);
        self.intake.add_attempted(&from.attempted);
    }

    /// Reports a message that has left its lane unsettled, so that later events of its key do not pass it.
    pub(in crate::consumer) fn lost(&mut self, position: Position) {
        self.attempted.push(position.sequence);
        self.role = Role::StartingOver;
    }

    /// Waits until [`Share::update`] has something to do. Nothing is lost when the wait is cancelled.
    pub(in crate::consumer) async fn changed(&mut self, lanes: &mut Lanes<Pending<I::Context>>) {
        let due = match self.role {
            Role::Listening(until) | Role::Joining(until) => until.min(self.next_beat),
            Role::Working | Role::Resting | Role::StartingOver => self.next_beat,
        };
        let read = tokio::select! {
            () = sleep_until(due) => return,
            Some(read) = OptionFuture::from(self.reading.as_mut().map(|(task, _)| task)) => read,
        };
        let buckets = self.reading.take().map_or(Buckets::NONE, |(_, buckets)| buckets);
        match self.context.background.record(CATCH_UP_TASK, read.unwrap_or_else(|panic| Err(panic.into()))) {
            Some(Some(read)) => self.caught_up(buckets, read, lanes),
            Some(None) | None => self.intake.fail_read(),
        }
    }

    /// Takes over and releases buckets. Call it before starting deliveries. Returns an announcement if one is due.
    pub(in crate::consumer) fn update(
        &mut self,
        lanes: &mut Lanes<Pending<I::Context>>,
        running: impl Iterator<Item = Position> + Clone,
        is_stopping: bool,
    ) -> Option<Vec<u8>> {
        let now = Instant::now();
        if now >= self.next_beat {
            (self.next_beat, self.must_announce) = (now + BEAT_EVERY, true);
            self.intake.orphaned(self.group.tick());
        }
        let role = self.next_role(now, is_stopping);
        self.must_announce |= std::mem::replace(&mut self.role, role) != role;
        self.own(if role == Role::Working { self.group.owned(self.owned | self.releasing) } else { Buckets::NONE });
        if role == Role::StartingOver {
            self.intake.forget_progress();
        }
        if !self.releasing.is_empty() {
            self.release(lanes, running.clone());
        }
        if self.reading.is_none() && self.intake.live() != self.owned {
            self.begin_read(self.owned - self.intake.live());
        }
        if !std::mem::take(&mut self.must_announce) {
            return None;
        }
        serde_json::to_vec(&self.announcement(lanes.waiting().map(Pending::position).chain(running))).ok()
    }

    fn next_role(&mut self, now: Instant, is_stopping: bool) -> Role {
        let history = &self.context.history;
        // A failover may have lost the commits of events that have already left the lanes.
        let changes = history.changes();
        let is_database_new = std::mem::replace(&mut self.database_changes, changes) != changes;
        // Another replica may reach the dependency, such as the program beside its own sidecar. Without a database, the claims
        // that a replica left behind would each cost an attempt.
        let yields =
            I::SHARES && self.gate.is_outage_lasting() && (self.has_available_peer() || self.role == Role::Resting);
        let can_work = !is_stopping && !yields && history.is_verified() && !self.context.links.is_unavailable();
        match self.role {
            Role::Listening(until) if now < until => self.role,
            _ if is_database_new => Role::StartingOver,
            Role::StartingOver if !(self.owned | self.releasing).is_empty() => self.role,
            _ if !can_work => Role::Resting,
            Role::Listening(_) | Role::Resting | Role::StartingOver => Role::Joining(now + ANSWERS_WITHIN),
            Role::Joining(until) if now < until => self.role,
            Role::Joining(_) | Role::Working => Role::Working,
        }
    }

    fn own(&mut self, owned: Buckets) {
        if owned == self.owned {
            return;
        }
        tracing::info!(buckets = owned.len(), "this replica's share of the keys has changed");
        metrics::consumer_buckets(owned.len() as u64);
        self.intake.fence(self.owned - owned);
        self.fenced.retain(|_, pending| owned.contains(pending.position().bucket));
        if let Some((_, buckets)) = &mut self.reading {
            *buckets = *buckets & owned;
        }
        (self.owned, self.releasing, self.must_announce) = (owned, (self.releasing | self.owned) - owned, true);
    }

    /// Drops the queued messages of buckets that have another owner now, which will read them from the stream.
    fn release(&mut self, lanes: &mut Lanes<Pending<I::Context>>, running: impl Iterator<Item = Position>) {
        for pending in lanes.drain_if(|head| self.releasing.contains(head.position().bucket)) {
            let Position { bucket, sequence } = pending.position();
            self.intake.dropped(bucket, sequence);
            self.attempted.extend(pending.may_have_run().then_some(sequence));
            for (subscriber, _) in &pending.open {
                self.context.ops.settled(pending.incoming.id(), subscriber.name());
            }
        }
        self.releasing = self.releasing & running.map(|position| Buckets::only(position.bucket)).collect();
        self.must_announce |= self.releasing.is_empty();
    }

    fn begin_read(&mut self, buckets: Buckets) {
        let (catch_up, missing) = (Arc::clone(&self.catch_up), self.intake.begin_read(buckets));
        let task = tokio::spawn(async move {
            let read = catch_up.read(missing).await;
            if !matches!(read, Ok(Some(_))) {
                // The next read begins as soon as this one has ended.
                sleep(BEAT_EVERY).await;
            }
            read
        });
        self.reading = Some((AbortOnDropHandle::new(task), buckets));
    }

    /// Queues the events that were read and the deliveries that were kept back, together in stream order.
    fn caught_up(&mut self, buckets: Buckets, read: Read, lanes: &mut Lanes<Pending<I::Context>>) {
        for incoming in read.unsettled {
            let Position { bucket, sequence } = Position::of(&incoming);
            if buckets.contains(bucket) {
                let incoming = incoming.redelivered(self.intake.may_have_run(bucket, sequence));
                let mut pending = Pending::read(incoming, &self.catch_up.registry);
                if let Some(delivery) = self.fenced.remove(&sequence).filter(|it| it.is_copy_of(&pending)) {
                    pending.merge(delivery);
                }
                self.fenced.insert(sequence, pending);
            }
        }
        self.intake.end_read(buckets, read.until);
        self.intake.forget_attempted_until(read.floor);
        let is_free = |Position { bucket, sequence }| {
            buckets.contains(bucket) && (sequence <= read.until || self.intake.live().contains(bucket))
        };
        self.fenced.extract_if(.., |_, pending| is_free(pending.position())).for_each(|(_, free)| free.queue(lanes));
        // These keys have stood still during the takeover, and would now also wait for this replica's own backlog.
        lanes.start_first(|head| buckets.contains(head.position().bucket));
    }

    fn announcement(&mut self, unsettled: impl Iterator<Item = Position>) -> Announcement {
        let mut settled: Vec<u64> = (0..COUNT).map(|bucket| self.intake.complete(bucket)).collect();
        for Position { bucket, sequence } in unsettled {
            settled[bucket] = settled[bucket].min(sequence.saturating_sub(1));
        }
        self.intake.add_attempted(&self.attempted);
        Announcement {
            is_available: matches!(self.role, Role::Joining(_) | Role::Working),
            held: self.owned | self.releasing,
            settled,
            interrupted: self.intake.interrupted().to_vec(),
            attempted: std::mem::take(&mut self.attempted),
            ..self.group.announcement()
        }
    }
}
