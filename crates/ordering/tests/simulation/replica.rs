//! One replica's consumer loop, with the steps of `sagamesh::consumer` and none of its I/O.

use std::pin::Pin;
use std::time::Instant;

use ordering::catch_up::{self, Read};
use ordering::{Announcement, ConsumerPosition, Crowding, Health, Lanes, Message, Position, Request, Share, Tenant};

use crate::plan::{BUCKET_OF_KEY, KEYS, Millis};
use crate::source::Client;

const WORKERS: usize = 3;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Event {
    pub(crate) key: usize,
    pub(crate) sequence: u64,
    has_tenant: bool,
    /// The pull that delivered it; `None` if it was only read.
    pub(crate) pull: Option<u32>,
    pub(crate) is_redelivery: bool,
}

impl Event {
    pub(crate) fn read(key: usize, sequence: u64, has_tenant: bool) -> Self {
        Self { key, sequence, has_tenant, pull: None, is_redelivery: false }
    }
}

impl Message for Event {
    fn key(&self) -> &str {
        KEYS[self.key]
    }

    fn position(&self) -> Position {
        Position { bucket: BUCKET_OF_KEY[self.key], sequence: self.sequence }
    }

    fn tenant(&self) -> Option<Tenant> {
        self.has_tenant.then_some(Tenant { id: i64::from(self.key > 3), running_max: 2 })
    }

    fn is_first_delivery(&self) -> bool {
        self.pull.is_some() && !self.is_redelivery
    }

    fn is_copy_of(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }

    fn merge(&mut self, copy: Self) {
        self.pull = copy.pull.or(self.pull);
    }

    fn may_have_run(&self) -> bool {
        self.is_redelivery
    }

    fn mark_as_tried(&mut self) {
        self.is_redelivery = true;
    }
}

pub(crate) enum Answer {
    Located(ConsumerPosition),
    Read(Read<Event>),
}

type PendingAnswer = Pin<Box<dyn Future<Output = Answer>>>;

/// A worker's job. Its messages have one key.
#[derive(Debug)]
pub(crate) enum Work {
    Handle(Event),
    Park(Vec<Event>),
}

impl Work {
    pub(crate) fn events(&self) -> &[Event] {
        match self {
            Self::Handle(event) => std::slice::from_ref(event),
            Self::Park(events) => events,
        }
    }
}

pub(crate) struct Replica {
    pub(crate) share: Share<Event>,
    pub(crate) lanes: Lanes<Event>,
    crowding: Crowding,
    /// Running work, by key.
    pub(crate) running: [Option<Work>; KEYS.len()],
    /// The running request, and how many there have been.
    pub(crate) request: (Option<PendingAnswer>, u32),
    /// The number of the pull; `None` while it is disconnected.
    pub(crate) pull: Option<u32>,
    pub(crate) paused_until: Millis,
    pub(crate) database_back_at: Option<Millis>,
    pub(crate) is_stopping: bool,
    /// The time of the wake-up that counts.
    pub(crate) wakes_at: Option<Millis>,
}

/// The results of one turn of the loop.
pub(crate) struct Turn {
    pub(crate) announcement: Option<Announcement>,
    pub(crate) has_asked: bool,
    /// The keys whose work has begun.
    pub(crate) started: Vec<usize>,
    pub(crate) due_at: Instant,
}

impl Replica {
    pub(crate) fn new(share: Share<Event>, window: usize, pull: u32) -> Self {
        Self {
            share,
            lanes: Lanes::default(),
            crowding: Crowding::new(window),
            running: Default::default(),
            request: (None, 0),
            pull: Some(pull),
            paused_until: 0,
            database_back_at: None,
            is_stopping: false,
            wakes_at: None,
        }
    }

    pub(crate) fn in_work(&self) -> impl Iterator<Item = &Event> + Clone {
        self.running.iter().flatten().flat_map(Work::events)
    }

    pub(crate) fn turn(&mut self, client: impl FnOnce() -> Client, millis: Millis, now: Instant) -> Turn {
        let is_database_new = self.database_back_at.take_if(|at| *at <= millis).is_some();
        let can_work = !self.is_stopping && self.database_back_at.is_none();
        let running = self.running.iter().flatten().flat_map(Work::events).map(Event::position);
        let health = Health { can_work, is_cut_off: false, is_database_new };
        let update = self.share.update(&mut self.lanes, running, health, now);
        let has_asked = update.request.is_some();
        if let Some(request) = update.request {
            self.request = (Some(Box::pin(answer(client(), request))), self.request.1 + 1);
        }
        let retry_at = self.lanes.release_due(now);
        let relieve_at = self.crowding.relieve(&mut self.lanes, self.share.buckets(), |_| true, now);
        let due_at = [retry_at, relieve_at].into_iter().flatten().fold(self.share.due_at(), Instant::min);
        let started = if can_work { self.start() } else { Vec::new() };
        Turn { announcement: update.announcement, has_asked, started, due_at }
    }

    fn start(&mut self) -> Vec<usize> {
        let mut started: Vec<_> = self.lanes.start_parking(|_| true).into_iter().map(Work::Park).collect();
        while self.lanes.running() < WORKERS
            && let Some(event) = self.lanes.start_alone().or_else(|| self.lanes.start())
        {
            started.push(Work::Handle(event));
        }
        let begin = |work: Work| {
            let key = work.events()[0].key;
            assert!(self.running[key].replace(work).is_none(), "two workers have the key {key}");
            key
        };
        started.into_iter().map(begin).collect()
    }
}

async fn answer(client: Client, request: Request) -> Answer {
    match request {
        Request::Locate => Answer::Located(client.report().await.delivered),
        Request::Read(missing) => {
            let Ok(read) = catch_up::read(&client, missing).await;
            Answer::Read(read)
        }
    }
}
