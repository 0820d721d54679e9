//! A key-value bucket: entries are read from the leader, and written with compare-and-set on their revision.
//!
//! A service may not create a consumer on a bucket. So to read many entries, it has the server list the keys and reads them one by
//! one, several at a time.

mod batcher;
mod write;
pub(crate) mod writes;

use std::sync::Arc;
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::jetstream::message::StreamMessage;
use async_nats::jetstream::response::Response;
use async_nats::jetstream::stream::{InfoWithSubjects, RawMessageErrorKind};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use time::OffsetDateTime;
use time::serde::rfc3339;

use super::Broker;
use crate::base::clock::SharedClock;
use batcher::WriteBatcher;
use write::{Write, WriteError};
use writes::{Stored, Writes};

/// The revision of an entry that is not there.
const ABSENT: u64 = 0;

/// The header that key-value clients set on a delete marker.
const OPERATION: &str = "KV-Operation";
/// The header that the server sets on an expiry marker.
const MARKER: &str = "Nats-Marker-Reason";

/// A NATS key-value bucket of the service. Clones share it. See [`Kv`](crate::Kv) for an example.
///
/// Buckets are declared in `nats/buckets/` and created by `meshctl streams apply`, never by a service.
#[derive(Debug, Clone)]
pub struct Bucket {
    broker: Arc<Broker>,
    name: Arc<str>,
    /// Records the writes, if this handle belongs to a handler.
    writes: Option<Writes>,
    /// Batches the writes of concurrent deliveries, if enabled.
    batcher: Option<WriteBatcher>,
}

/// An entry's value and revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found<T> {
    /// The stored value.
    pub value: T,
    /// The revision to pass to [`Bucket::update`], so that no concurrent write is lost.
    pub revision: u64,
}

/// How long an entry lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// For the bucket's `max_age`, counted from this write.
    OfBucket,
    /// Until it is overwritten, regardless of the bucket's `max_age`. This survives a NATS restart only in a bucket that has
    /// `subject_delete_marker_ttl` or no `max_age`; `meshctl streams apply` ensures that.
    Unlimited,
    /// For this duration from this write, rounded up to a whole second and capped at the bucket's `max_age`. NATS lets only
    /// [`Unlimited`](Self::Unlimited) entries outlive `max_age`.
    For(Duration),
}

/// The error of a bucket operation.
#[derive(Debug, thiserror::Error)]
pub enum KvError {
    /// The entry was written concurrently. A handler that returns this error is retried soon, and reads the entry again.
    #[error("`{key}` of the bucket `{bucket}` was written concurrently")]
    Conflict {
        /// The bucket.
        bucket: String,
        /// The entry.
        key: String,
    },
    /// It is unknown whether the operation succeeded, or whether an earlier write of the same handler is still stored. If a
    /// handler returns this error, it counts as an outage.
    #[error("the bucket `{bucket}` does not answer: {why}")]
    Unavailable {
        /// The bucket.
        bucket: String,
        /// The NATS client's error message.
        why: String,
    },
    /// This build cannot deserialize the entry.
    #[error("`{key}` of the bucket `{bucket}` cannot be read")]
    Unreadable {
        /// The bucket.
        bucket: String,
        /// The entry.
        key: String,
        /// The deserialization error.
        source: serde_json::Error,
    },
}

impl Bucket {
    pub(crate) fn new(broker: Arc<Broker>, name: &str) -> Self {
        Self { broker, name: name.into(), writes: None, batcher: None }
    }

    /// Returns a handle that batches concurrent writes. Requires a Tokio runtime.
    pub(crate) fn batched(self, clock: SharedClock) -> Self {
        let batcher = WriteBatcher::start(Arc::clone(&self.broker), clock);
        Self { batcher: Some(batcher), ..self }
    }

    /// Returns a handle that records a handler's writes in `writes`.
    pub(crate) fn recording_writes(self, writes: &Writes) -> Self {
        Self { writes: Some(writes.clone()), ..self }
    }

    /// The stream that holds a bucket.
    pub(crate) fn stream_of(name: &str) -> String {
        format!("KV_{name}")
    }

    /// Reads the entry for `key`, if there is one. Keys are tokens of letters, digits, `-`, `_` and `=`, joined by dots.
    ///
    /// # Errors
    /// [`KvError::Unavailable`], [`KvError::Unreadable`].
    pub async fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<Found<T>>, KvError> {
        let found = self.read(key).await?;
        Ok(found.map(|StoredEntry { value, revision, .. }| Found { value, revision }))
    }

    /// Creates an entry that must not exist yet. Returns its revision.
    ///
    /// # Errors
    /// [`KvError::Conflict`] when the entry exists; [`KvError::Unavailable`].
    pub async fn create<T: Serialize + Sync>(&self, key: &str, value: &T, lives: Lifetime) -> Result<u64, KvError> {
        let created = self.update(key, value, ABSENT, lives).await;
        if !matches!(created, Err(KvError::Conflict { .. })) {
            return created;
        }
        match self.last(key).await? {
            // The key has only a delete marker, which can be overwritten.
            Some(message) if !is_entry(&message) => self.update(key, value, message.sequence, lives).await,
            _ => created,
        }
    }

    /// Overwrites an entry if it still has `revision`. Returns the new revision.
    ///
    /// # Errors
    /// [`KvError::Conflict`] when it has another revision by now; [`KvError::Unavailable`].
    pub async fn update<T: Serialize + Sync>(
        &self,
        key: &str,
        value: &T,
        revision: u64,
        lives: Lifetime,
    ) -> Result<u64, KvError> {
        let value = serde_json::to_vec(value).map_err(|error| self.unavailable(error))?;
        let mut headers = HeaderMap::new();
        match lives {
            Lifetime::OfBucket => {}
            Lifetime::Unlimited => headers.insert("Nats-TTL", "never"),
            Lifetime::For(time) => headers.insert("Nats-TTL", format!("{}s", ttl_seconds(time))),
        }
        self.put(key, value.into(), headers, revision).await
    }

    /// Removes an entry if it still has this revision.
    pub(crate) async fn remove(&self, key: &str, revision: u64) -> Result<(), KvError> {
        let mut headers = HeaderMap::new();
        headers.insert(OPERATION, "PURGE");
        // The bucket has no watchers, so the delete marker can expire quickly.
        headers.insert("Nats-TTL", "1s");
        self.put(key, Bytes::new(), headers, revision).await.map(drop)
    }

    /// Returns the key of the newest entry that matches `pattern`, in which `*` matches one token and `>` all the rest.
    pub(crate) async fn newest(&self, pattern: &str) -> Result<Option<String>, KvError> {
        match self.last(pattern).await? {
            Some(message) if !is_entry(&message) => self.any_before(pattern, message.sequence).await,
            message => Ok(message.map(|message| self.key_of(&message))),
        }
    }

    /// Returns the key of any matching entry before the delete marker at `mark`.
    async fn any_before(&self, pattern: &str, mark: u64) -> Result<Option<String>, KvError> {
        let mut from = 1;
        while from < mark {
            let stream = self.stream().await?;
            let next = stream.raw_message_builder().sequence(from).next_by_subject(self.subject(pattern)).send().await;
            match self.found(next.map_err(|error| (error.kind(), error.to_string())))? {
                Some(message) if is_entry(&message) => return Ok(Some(self.key_of(&message))),
                Some(message) => from = message.sequence + 1,
                None => return Ok(None),
            }
        }
        Ok(None)
    }

    /// Returns the newest message that matches `pattern`: an entry or a delete marker.
    pub(super) async fn last(&self, pattern: &str) -> Result<Option<StreamMessage>, KvError> {
        let stream = self.stream().await?;
        let last = stream.raw_message_builder().last_by_subject(self.subject(pattern)).send().await;
        self.found(last.map_err(|error| (error.kind(), error.to_string())))
    }

    fn found(
        &self,
        answer: Result<StreamMessage, (RawMessageErrorKind, String)>,
    ) -> Result<Option<StreamMessage>, KvError> {
        match answer {
            Ok(message) => Ok(Some(message)),
            Err((RawMessageErrorKind::NoMessageFound, _)) => Ok(None),
            Err((_, why)) => Err(self.unavailable(why)),
        }
    }

    async fn put(&self, key: &str, value: Bytes, mut headers: HeaderMap, revision: u64) -> Result<u64, KvError> {
        if let Some(writes) = &self.writes {
            // This write would hide the loss of an earlier one, or overwrite another entry that now has its revision.
            if !writes.are_held(&self.broker).await? {
                return Err(self.unavailable("it may have come back without an earlier write of this handler"));
            }
            writes.sign(&mut headers);
        }
        let disconnects = self.broker.events().disconnects();
        let write = Write::new(self.broker.connection().api.route(self.subject(key)), headers, value, revision);
        let written = match &self.batcher {
            Some(batcher) => batcher.store(write).await,
            None => write.store(&self.broker).await,
        };
        let revision = written.map_err(|error| match error {
            WriteError::Conflict => KvError::Conflict { bucket: self.name.to_string(), key: key.to_owned() },
            WriteError::Unavailable(why) => self.unavailable(why),
        })?;
        if let Some(writes) = &self.writes {
            writes.note(&self.name, key, Stored { revision, disconnects });
        }
        Ok(revision)
    }

    async fn stream(&self) -> Result<async_nats::jetstream::stream::Stream<()>, KvError> {
        let jetstream = self.broker.connection().jetstream;
        let stream = jetstream.get_stream_no_info(Self::stream_of(&self.name)).await;
        stream.map_err(|error| self.unavailable(error))
    }

    fn subject(&self, key: &str) -> String {
        format!("$KV.{}.{key}", self.name)
    }

    fn key_of(&self, message: &StreamMessage) -> String {
        let prefix = self.subject("");
        message.subject.strip_prefix(&prefix).unwrap_or(&message.subject).to_owned()
    }

    fn unavailable(&self, why: impl std::fmt::Display) -> KvError {
        KvError::Unavailable { bucket: self.name.to_string(), why: why.to_string() }
    }
}

/// Whole seconds, from one to 136 years: the server refuses less, and cannot count much more.
fn ttl_seconds(time: Duration) -> u32 {
    u32::try_from(time.as_nanos().div_ceil(1_000_000_000)).unwrap_or(u32::MAX).max(1)
}

/// Whether the message is an entry and not a delete marker.
fn is_entry(message: &StreamMessage) -> bool {
    message.headers.get(OPERATION).is_none() && message.headers.get(MARKER).is_none()
}

/// The full name of a service's bucket.
pub(crate) fn bucket_name(name: &str, service: &str) -> String {
    format!("{name}_{service}")
}

/// The number of entries that are read concurrently.
const CONCURRENT_READS: usize = 32;

/// An entry with its key and metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredEntry<T> {
    pub(crate) key: String,
    pub(crate) value: T,
    /// The entry's sequence in the bucket's stream.
    pub(crate) revision: u64,
    /// The time of the write, by the server's clock.
    pub(crate) written_at: OffsetDateTime,
}

/// The server's timestamp in a stream info response, which the client library omits.
#[derive(Debug, Deserialize)]
struct StreamInfoTime {
    #[serde(with = "rfc3339")]
    ts: OffsetDateTime,
}

impl Bucket {
    /// The entry of this key, if there is one.
    ///
    /// # Errors
    /// [`KvError::Unavailable`], [`KvError::Unreadable`].
    pub(crate) async fn read<T: DeserializeOwned>(&self, key: &str) -> Result<Option<StoredEntry<T>>, KvError> {
        let Some(message) = self.last(key).await?.filter(is_entry) else { return Ok(None) };
        let unreadable = |source| KvError::Unreadable { bucket: self.name.to_string(), key: key.to_owned(), source };
        let value = serde_json::from_slice(&message.payload).map_err(unreadable)?;
        Ok(Some(StoredEntry { key: key.to_owned(), value, revision: message.sequence, written_at: message.time }))
    }

    /// Reads every entry that matches `pattern`, in no order. Unreadable entries are skipped, so that they do not hide the
    /// others.
    pub(crate) async fn read_all<T: DeserializeOwned + Send>(
        &self,
        pattern: &str,
    ) -> Result<Vec<StoredEntry<T>>, KvError> {
        self.read_each(self.keys(pattern).await?).await
    }

    /// Reads the entries for those of `keys` that exist.
    pub(crate) async fn read_each<T: DeserializeOwned + Send>(
        &self,
        keys: Vec<String>,
    ) -> Result<Vec<StoredEntry<T>>, KvError> {
        let read = |key: String| {
            let bucket = self.clone();
            async move { bucket.read(&key).await }
        };
        let mut reading = futures_util::stream::iter(keys).map(read).buffer_unordered(CONCURRENT_READS);
        let mut found = Vec::new();
        while let Some(entry) = reading.next().await {
            match entry {
                Ok(entry) => found.extend(entry),
                Err(error @ KvError::Unreadable { .. }) => tracing::warn!(%error, "an entry is left out"),
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    /// Lists the keys that match `pattern`, in no order. Recently removed keys may be included.
    pub(crate) async fn keys(&self, pattern: &str) -> Result<Vec<String>, KvError> {
        let subjects: Vec<(String, usize)> =
            self.listed(pattern).await?.try_collect().await.map_err(|error| self.unavailable(error))?;
        let prefix = self.subject("");
        let key = |(subject, _): (String, usize)| subject.strip_prefix(&prefix).map(ToOwned::to_owned);
        Ok(subjects.into_iter().filter_map(key).collect())
    }

    /// Counts the keys that match `pattern`. The server lists them all, so use this only for small sets.
    pub(crate) async fn count(&self, pattern: &str) -> Result<u64, KvError> {
        // Not `count` of the listing: that takes an error for an item, and panics when it is polled after one.
        Ok(self.keys(pattern).await?.len() as u64)
    }

    /// Returns the bucket's last sequence. While it is unchanged, so is the content, except for entries that expire.
    pub(crate) async fn last_write(&self) -> Result<u64, KvError> {
        let info = self.stream().await?.get_info().await.map_err(|error| self.unavailable(error))?;
        Ok(info.state.last_sequence)
    }

    /// Returns the current time by the server's clock, which [`StoredEntry::written_at`] uses.
    pub(crate) async fn now(&self) -> Result<OffsetDateTime, KvError> {
        let jetstream = self.broker.connection().jetstream;
        let subject = format!("STREAM.INFO.{}", Self::stream_of(&self.name));
        match jetstream.request(subject, &json!({})).await.map_err(|error| self.unavailable(error))? {
            Response::Ok::<StreamInfoTime>(asked) => Ok(asked.ts),
            Response::Err { error } => Err(self.unavailable(error)),
        }
    }

    async fn listed(&self, pattern: &str) -> Result<InfoWithSubjects, KvError> {
        let info = self.stream().await?.info_builder().subjects(self.subject(pattern)).fetch().await;
        info.map_err(|error| self.unavailable(error))
    }
}
