//! Reads from the stream the unsettled events that the consumer delivered while a bucket's owner was not following it.
//!
//! Redeliveries would not do: they come late, behind newer events, and nothing tells when the last has arrived. Resetting the
//! consumer would repeat the events of all buckets. A read settles nothing at the broker, so it cannot lose an event.

use std::ops::Range;
use std::time::SystemTime;

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::sequencer::ConsumerPosition;

/// The subjects that are read at the same time. Each message is a round trip.
const READERS: usize = 16;

/// The stream, its consumer and the inbox, as a read needs them.
pub trait Source {
    /// An event that was read.
    type Message;
    /// Why the stream or the inbox cannot be read.
    type Error;

    /// Asks the server about the consumer. The answer may be outdated.
    fn consumer(&self) -> impl Future<Output = Result<Consumer, Self::Error>>;

    /// The sequence and the time of the first message on `subject` from the sequence `from` on.
    fn next(&self, subject: &str, from: u64) -> impl Future<Output = Result<Option<(u64, SystemTime)>, Self::Error>>;

    /// The sequence of each message on `subject` in `range`, with the event if it is unsettled.
    fn events(
        &self,
        subject: &str,
        range: Range<u64>,
    ) -> impl Future<Output = Result<Events<Self::Message>, Self::Error>>;
}

/// Stream sequences, each with its event if that is unsettled.
pub type Events<M> = Vec<(u64, Option<M>)>;

/// The server's report about a consumer.
#[derive(Debug, Clone)]
pub struct Consumer {
    /// The latest delivery.
    pub delivered: ConsumerPosition,
    /// The delivery up to which all are acknowledged.
    pub acknowledged: ConsumerPosition,
    /// Its `deliver_policy`.
    pub start: Start,
    /// The subjects that it delivers, each with the bucket in which it ends.
    pub subjects: Vec<(usize, String)>,
}

/// The first events that a consumer delivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Those from this stream sequence on.
    Sequence(u64),
    /// Those stored from this time on.
    Time(SystemTime),
    /// The last one stored before this time, and all later ones.
    LastBefore(SystemTime),
    /// The last one of each subject stored before this time, and all stored since.
    LastOfEachSubjectBefore(SystemTime),
}

/// The part of the stream that buckets must read to go live.
#[derive(Debug, PartialEq, Eq)]
pub struct Missing {
    /// For each bucket, the sequence after which to read. `None` for one that is not to be read.
    pub(crate) after: Vec<Option<u64>>,
    /// The last sequence to read.
    pub(crate) until: u64,
}

/// The result of a read.
#[derive(Debug)]
pub struct Read<M> {
    /// In no particular order. The consumer's acknowledgement window limits the number of unsettled ones.
    pub(crate) events: Events<M>,
    /// The consumer's acknowledgement floor.
    pub(crate) floor: u64,
    pub(crate) until: u64,
}

/// Reads the missing events.
///
/// # Errors
/// Those of the source.
pub async fn read<S: Source>(source: &S, Missing { after, until }: Missing) -> Result<Read<S::Message>, S::Error> {
    let consumer = source.consumer().await?;
    let floor = floor(source, &consumer, until).await?;
    let history = match consumer.start {
        Start::LastOfEachSubjectBefore(time) => Some((time, last_before(source, ">", time, u64::MAX).await?)),
        Start::Sequence(_) | Start::Time(_) | Start::LastBefore(_) => None,
    };
    let mut reads = Vec::new();
    for (bucket, subject) in &consumer.subjects {
        if let Some(after) = after[*bucket].map(|after| after.max(floor)).filter(|after| *after < until) {
            reads.push(read_subject(source, history, subject, after + 1..until + 1));
        }
    }
    let events = stream::iter(reads).buffer_unordered(READERS).try_concat().await?;
    Ok(Read { events, floor, until })
}

/// The sequence up to which every event is acknowledged, or precedes the consumer's start.
///
/// An outdated report only gives a lower floor. A replicated consumer does not store where it started, and reports a floor of 0
/// until its very first delivery is acknowledged; the start is then looked up in the stream.
async fn floor<S: Source>(source: &S, consumer: &Consumer, until: u64) -> Result<u64, S::Error> {
    let Consumer { delivered, acknowledged, start, subjects } = consumer;
    if acknowledged.number == delivered.number && delivered.sequence > 0 {
        return Ok(delivered.sequence);
    }
    if acknowledged.sequence > 0 {
        return Ok(acknowledged.sequence);
    }
    match *start {
        Start::Sequence(first) => Ok(first.saturating_sub(1)),
        Start::Time(time) => last_before(source, ">", time, until).await,
        Start::LastBefore(time) => {
            let mut last = 0;
            let end = last_before(source, ">", time, u64::MAX).await?;
            for (_, subject) in subjects {
                last = last.max(last_before(source, subject, time, end).await?);
            }
            Ok(last.saturating_sub(1))
        }
        Start::LastOfEachSubjectBefore(_) => Ok(0),
    }
}

/// `history` is the time and the last sequence of a part of the stream in which the consumer delivers only the last event of each
/// subject. It passes over the others, also above its floor.
async fn read_subject<S: Source>(
    source: &S,
    history: Option<(SystemTime, u64)>,
    subject: &str,
    mut range: Range<u64>,
) -> Result<Events<S::Message>, S::Error> {
    if let Some((time, end)) = history.filter(|(_, end)| range.start < *end) {
        range.start = range.start.max(last_before(source, subject, time, end).await?);
    }
    source.events(subject, range).await
}

/// The sequence of the last message on `subject`, up to the sequence `until`, that was stored before `time`; 0 if there is none.
async fn last_before<S: Source>(source: &S, subject: &str, time: SystemTime, until: u64) -> Result<u64, S::Error> {
    // The answer is `found`, or lies between `found` and `beyond`.
    let mut found = 0;
    let mut beyond = until.saturating_add(1);
    while found + 1 < beyond {
        let middle = u64::midpoint(found, beyond);
        match source.next(subject, middle).await? {
            Some((sequence, stored_at)) if stored_at < time => found = sequence,
            _ => beyond = middle,
        }
    }
    Ok(found)
}
