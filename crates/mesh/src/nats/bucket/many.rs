//! Looks at many entries of a bucket. A service may have no consumer on it, so its server lists the keys, and the entries
//! are read one by one, some at a time.

use async_nats::jetstream::response::Response;
use async_nats::jetstream::stream::InfoWithSubjects;
use futures_util::{StreamExt, TryStreamExt};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use time::OffsetDateTime;
use time::serde::rfc3339;

use super::{Bucket, KvError, is_entry};

/// Entries that are asked for at once.
const AT_ONCE: usize = 32;

/// An entry with everything that its bucket knows of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Placed<T> {
    pub(crate) key: String,
    pub(crate) value: T,
    /// Which write of the bucket it is.
    pub(crate) revision: u64,
    /// When, by the clock of the server.
    pub(crate) written_at: OffsetDateTime,
}

/// What a server adds to all that it says of a stream, and the client leaves out.
#[derive(Debug, Deserialize)]
struct Asked {
    #[serde(with = "rfc3339")]
    ts: OffsetDateTime,
}

impl Bucket {
    /// The entry of this key, if there is one.
    ///
    /// # Errors
    /// [`KvError::Unavailable`], [`KvError::Unreadable`].
    pub(crate) async fn read<T: DeserializeOwned>(&self, key: &str) -> Result<Option<Placed<T>>, KvError> {
        let Some(message) = self.last(key).await?.filter(is_entry) else { return Ok(None) };
        let unreadable = |source| KvError::Unreadable { bucket: self.name.to_string(), key: key.to_owned(), source };
        let value = serde_json::from_slice(&message.payload).map_err(unreadable)?;
        Ok(Some(Placed { key: key.to_owned(), value, revision: message.sequence, written_at: message.time }))
    }

    /// Every entry that the pattern takes, in no order. One that this build cannot read is left out: it must not hide the
    /// others.
    pub(crate) async fn read_all<T: DeserializeOwned + Send>(&self, pattern: &str) -> Result<Vec<Placed<T>>, KvError> {
        self.read_each(self.keys(pattern).await?).await
    }

    /// The entries of these keys, as far as they are there.
    pub(crate) async fn read_each<T: DeserializeOwned + Send>(
        &self,
        keys: Vec<String>,
    ) -> Result<Vec<Placed<T>>, KvError> {
        let read = |key: String| {
            let bucket = self.clone();
            async move { bucket.read(&key).await }
        };
        let mut reading = futures_util::stream::iter(keys).map(read).buffer_unordered(AT_ONCE);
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

    /// The keys that the pattern takes, in no order. What was taken away just now may be among them.
    pub(crate) async fn keys(&self, pattern: &str) -> Result<Vec<String>, KvError> {
        let subjects: Vec<(String, usize)> =
            self.listed(pattern).await?.try_collect().await.map_err(|error| self.unavailable(error))?;
        let prefix = self.subject("");
        let key = |(subject, _): (String, usize)| subject.strip_prefix(&prefix).map(ToOwned::to_owned);
        Ok(subjects.into_iter().filter_map(key).collect())
    }

    /// How many keys the pattern takes. The server lists them all, so this is for few.
    pub(crate) async fn count(&self, pattern: &str) -> Result<u64, KvError> {
        // Not `count` of the listing: that takes an error for an item, and panics when it is polled after one.
        Ok(self.keys(pattern).await?.len() as u64)
    }

    /// The last write to the bucket: as long as that stays, so does all that it holds, but for what expires.
    pub(crate) async fn last_write(&self) -> Result<u64, KvError> {
        let info = self.stream().await?.get_info().await.map_err(|error| self.unavailable(error))?;
        Ok(info.state.last_sequence)
    }

    /// The time by the clock that [`Placed::written_at`] is of.
    pub(crate) async fn now(&self) -> Result<OffsetDateTime, KvError> {
        let jetstream = self.broker.connection().jetstream;
        let subject = format!("STREAM.INFO.{}", Self::stream_of(&self.name));
        match jetstream.request(subject, &json!({})).await.map_err(|error| self.unavailable(error))? {
            Response::Ok::<Asked>(asked) => Ok(asked.ts),
            Response::Err { error } => Err(self.unavailable(error)),
        }
    }

    async fn listed(&self, pattern: &str) -> Result<InfoWithSubjects, KvError> {
        let info = self.stream().await?.info_builder().subjects(self.subject(pattern)).fetch().await;
        info.map_err(|error| self.unavailable(error))
    }
}
