//! Answers a replica's requests from the model. Each round trip is a step of its own, so anything can happen between two.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, SystemTime};

use fastrand::Rng;
use ordering::catch_up::{Consumer, Events, Source, Start};

use crate::broker::{Broker, Report, Stored};
use crate::plan::{BUCKET_OF_KEY, CREATED_AT, Millis, Policy};
use crate::replica::Event;

pub(crate) struct Client {
    pub(crate) broker: Rc<RefCell<Broker>>,
    pub(crate) policy: Policy,
    pub(crate) has_tenants: bool,
    /// See [`Rates::outdated`](crate::plan::Rates::outdated).
    pub(crate) outdated: u8,
    pub(crate) rng: RefCell<Rng>,
}

fn time(at: Millis) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(at)
}

async fn round_trip() {
    let mut has_waited = false;
    std::future::poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// A subject is two characters: the event's type and its bucket.
fn subject((event_type, bucket): (usize, usize)) -> String {
    [event_type, bucket].map(|part| char::from(part as u8)).iter().collect()
}

fn is_on(subject: &str, stored: &Stored) -> bool {
    let (event_type, bucket) = stored.subject();
    !stored.is_deleted && (subject == ">" || subject.as_bytes() == [event_type as u8, bucket as u8])
}

impl Client {
    pub(crate) fn report_now(&self) -> Report {
        let broker = self.broker.borrow();
        let mut rng = self.rng.borrow_mut();
        if rng.u8(..100) < self.outdated { broker.history[rng.usize(..broker.history.len())] } else { broker.report() }
    }

    pub(crate) async fn report(&self) -> Report {
        round_trip().await;
        let report = self.report_now();
        round_trip().await;
        report
    }
}

impl Source for Client {
    type Message = Event;
    type Error = std::convert::Infallible;

    async fn consumer(&self) -> Result<Consumer, Self::Error> {
        let Report { delivered, acknowledged } = self.report().await;
        let start = match self.policy {
            Policy::All => Start::Sequence(1),
            Policy::ByStartSequence(first) => Start::Sequence(first),
            Policy::ByStartTime(at) => Start::Time(time(at)),
            Policy::New => Start::Time(time(CREATED_AT)),
            Policy::Last => Start::LastBefore(time(CREATED_AT)),
            Policy::LastPerSubject => Start::LastOfEachSubjectBefore(time(CREATED_AT)),
        };
        let of_bucket = |bucket: &usize| [0, 1].map(|event_type| (*bucket, subject((event_type, *bucket))));
        Ok(Consumer {
            delivered,
            acknowledged,
            start,
            subjects: BUCKET_OF_KEY[1..].iter().flat_map(of_bucket).collect(),
        })
    }

    async fn next(&self, subject: &str, from: u64) -> Result<Option<(u64, SystemTime)>, Self::Error> {
        let broker = self.broker.borrow();
        let next = broker.messages().find(|(sequence, stored)| *sequence >= from && is_on(subject, stored));
        Ok(next.map(|(sequence, stored)| (sequence, time(stored.stored_at))))
    }

    async fn events(&self, subject: &str, range: Range<u64>) -> Result<Events<Event>, Self::Error> {
        let mut events = Vec::new();
        for sequence in range.take_while(|sequence| *sequence <= self.broker.borrow().stream.len() as u64) {
            if is_on(subject, self.broker.borrow_mut().at(sequence)) {
                round_trip().await;
                let Stored { key, is_settled, .. } = *self.broker.borrow_mut().at(sequence);
                events.push((sequence, (!is_settled).then(|| Event::read(key, sequence, self.has_tenants))));
            }
        }
        Ok(events)
    }
}
