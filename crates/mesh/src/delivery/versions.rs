//! Decides what becomes of a message whose major version its subscriber does not read.
//!
//! A consumer delivers every version, and nothing in a message says whether its event was also published in another one. So the
//! stream is asked. If it has a version that the subscriber reads, that one is handled. Otherwise the message is parked.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use envelope::DecodeError;

use super::{
    Delivery, ErasedSubscriber, Inbox, Incoming, Outage, ParkReason, Retry, RetryCause, Setback, Verdict, reporting,
};
use crate::base::clock::jittered;
use crate::nats::stream::{Stream, StreamError};

/// The reasons of the dead letters that a readable version releases. Releases before 0.6.0 stored `no_lift` for `no_upcast`.
pub(crate) const UNREAD: [&str; 3] = ["no_upcast", "no_lift", "newer_version"];

/// The delay before a message of a newer version is checked again.
const NEWER_VERSION_DELAY: Duration = Duration::from_secs(5);

/// How long a message that has just been stored waits for its next version, and how often it looks. A version that comes later
/// still [replaces](Inbox::replace_unread) it.
const NEXT_VERSION_WITHIN: Duration = Duration::from_secs(2);
const NEXT_VERSION_DELAY: Duration = Duration::from_millis(100);

/// The versions of an event are written by one transaction, so a search ends after this many messages, or this much later.
const SEARCH_MAX: u64 = 256;
const SEARCH_WITHIN: Duration = Duration::from_secs(10);

/// Finds the same event in a version that the subscriber reads, for a message in a version that it does not read.
pub(crate) async fn find_readable<C>(
    stream: &Stream,
    subscriber: &dyn ErasedSubscriber<C>,
    incoming: &Incoming,
) -> Result<Option<Incoming>, StreamError> {
    let (_, bucket) = incoming.raw().subject.rsplit_once('.').unwrap_or_default();
    let sequence = incoming.stream_sequence();
    let later = sequence.saturating_add(1)..u64::MAX;
    let earlier = sequence.saturating_sub(SEARCH_MAX)..sequence;
    for sequences in [later, earlier] {
        for version in subscriber.reads() {
            let found = search(stream, &format!("evt.{version}.{bucket}"), sequences.clone(), incoming).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
    }
    Ok(None)
}

async fn search(
    stream: &Stream,
    subject: &str,
    mut unread: Range<u64>,
    incoming: &Incoming,
) -> Result<Option<Incoming>, StreamError> {
    let latest = incoming.stored_at().as_offset() + SEARCH_WITHIN;
    for _ in 0..SEARCH_MAX {
        let next = stream.next(subject, unread.start).await?;
        let Some(message) = next.filter(|message| unread.contains(&message.sequence)) else { break };
        unread.start = message.sequence + 1;
        let other = Incoming::new(message.raw, message.sequence, message.stored_at, incoming.is_redelivery());
        if other.id() == incoming.id() {
            return Ok(Some(other));
        }
        if other.stored_at().as_offset() > latest {
            break;
        }
    }
    Ok(None)
}

impl<I: Inbox> Delivery<I> {
    /// The version to handle in place of the message, if the subscriber cannot read that and the stream has another.
    pub(super) async fn readable_version(
        &self,
        subscriber: &dyn ErasedSubscriber<I::Context>,
        incoming: &Incoming,
    ) -> Result<Option<Incoming>, Outage> {
        let Some(stream) = self.stream.as_deref().filter(|_| subscriber.lacks_version_of(incoming)) else {
            return Ok(None);
        };
        match find_readable(stream, subscriber, incoming).await {
            // A missing permission must not stop the other keys. The message is parked, and so is not lost.
            Err(StreamError::Refused(_)) => Ok(None),
            found => found.map_err(|error| Outage(error.to_string())),
        }
    }

    /// Returns the message to handle, or else the verdict of this one. No attempt is used.
    pub(super) async fn choose_version(
        &self,
        subscriber: &dyn ErasedSubscriber<I::Context>,
        incoming: &Arc<Incoming>,
    ) -> Result<Arc<Incoming>, Verdict> {
        let got = match incoming.metadata() {
            Ok(metadata) if subscriber.lacks_version_of(incoming) => metadata.event_type.major,
            _ => return Ok(Arc::clone(incoming)),
        };
        let unavailable = |error: Outage| self.unavailable(&error);
        let is_newer = got > subscriber.event_type().major;
        // The older version is published first, so it has usually been handled.
        if is_newer && self.inbox.is_concluded(incoming.id(), subscriber.name()).await.map_err(unavailable)? {
            return Err(Verdict::Duplicate);
        }
        match self.readable_version(subscriber, incoming).await.map_err(unavailable)? {
            // The consumer delivers that one next.
            Some(readable) if readable.stream_sequence() > incoming.stream_sequence() => Err(Verdict::Foreign),
            Some(readable) => Ok(Arc::new(readable)),
            None if is_newer => Err(self.await_deployment(subscriber, incoming, got).await),
            None => Err(self.await_next_version(subscriber, incoming, got).await),
        }
    }

    /// Defers a newer version. It is parked if no newer build takes it within the window, or if too many messages already wait here.
    async fn await_deployment(
        &self,
        subscriber: &dyn ErasedSubscriber<I::Context>,
        incoming: &Incoming,
        got: u16,
    ) -> Verdict {
        if incoming.waited() < self.newer_version_wait && !self.held.are_too_many() {
            let after = jittered(NEWER_VERSION_DELAY, &*self.context.clock);
            reporting::newer_version(&self.context, subscriber, incoming, after);
            return Verdict::Retry(Retry { after, cause: RetryCause::NewerVersion });
        }
        let error = DecodeError::NewerMajor { got, known: subscriber.event_type().major };
        let outcome = Setback::Parked(ParkReason::NewerVersion, error.to_string());
        self.dead_letter(subscriber.name(), incoming, 0, &outcome).await
    }

    /// Defers an older version while the relay may be about to store the next one, and parks it after that.
    async fn await_next_version(
        &self,
        subscriber: &dyn ErasedSubscriber<I::Context>,
        incoming: &Incoming,
        got: u16,
    ) -> Verdict {
        let is_fresh = self.context.clock.now().as_offset() < incoming.stored_at().as_offset() + NEXT_VERSION_WITHIN;
        if self.stream.is_some() && is_fresh && incoming.waited() < NEXT_VERSION_WITHIN {
            return Verdict::Retry(Retry { after: NEXT_VERSION_DELAY, cause: RetryCause::NewerVersion });
        }
        let error = DecodeError::NoLift { from: got };
        let outcome = Setback::Parked(ParkReason::Undecodable(error.reason()), error.to_string());
        self.dead_letter(subscriber.name(), incoming, 0, &outcome).await
    }
}
