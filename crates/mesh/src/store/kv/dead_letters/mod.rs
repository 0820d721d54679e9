//! The dead letters of a service without a database: one entry each, in a bucket without `max_age`.
//!
//! The bucket key is `<parked or dead>.<subscriber>.<key>.<event id>`, so that a pattern finds the dead letters that block an
//! event key. A discarded one blocks nothing, and is stored at `discarded.letter.<subscriber>.<key>.<event id>`, which no such
//! pattern matches. On a change of state the new entry is written before the old one is removed; if both exist, the newer
//! counts.

mod counted;
mod letter;
mod message;
mod unread;

use std::collections::HashMap;

use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::entry::FailedAttempt;
use crate::delivery::dead_letter::{DeadLetter, State};
use crate::nats::bucket::{Bucket, Found, KvError, Lifetime, StoredEntry};

pub(crate) use counted::Counted;
pub(super) use letter::{Discarded, Letter};
pub(super) use message::Message;

/// The longest event key that appears unhashed in a bucket key.
const KEY_CHARS_MAX: usize = 64;

/// How often a write is retried after a revision conflict.
const RACES_MAX: u32 = 5;

/// The dead letters of a service. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Letters(Bucket);

impl Letters {
    pub(super) fn new(bucket: Bucket) -> Self {
        Self(bucket)
    }

    /// The bucket, which also stores operations.
    pub(super) fn bucket(&self) -> &Bucket {
        &self.0
    }

    /// Returns the event of this key that was most recently dead-lettered for the subscriber, if any remains.
    pub(super) async fn last_of_key(&self, subscriber: &str, key: &str) -> Result<Option<Uuid>, KvError> {
        let newest = self.0.newest(&format!("*.{}.*", subscriber_key(subscriber, key))).await?;
        Ok(newest.and_then(|letter| letter.rsplit('.').next()?.parse().ok()))
    }

    /// Returns every dead letter, in stream order.
    pub(super) async fn all(&self) -> Result<Vec<StoredEntry<Letter>>, KvError> {
        let mut found = Vec::new();
        for state in [State::Parked.as_str(), State::Dead.as_str(), letter::DISCARDED] {
            found.extend(self.0.read_all(&format!("{state}.>")).await?);
        }
        Ok(newest_of_each(found))
    }

    /// Returns the undiscarded dead letters of this subscriber and key, in stream order.
    pub(super) async fn of_key(&self, subscriber: &str, key: &str) -> Result<Vec<StoredEntry<Letter>>, KvError> {
        self.waiting(&subscriber_key(subscriber, key)).await
    }

    /// Like [`Letters::of_key`], given the `<subscriber>.<key>` part of the bucket key.
    pub(super) async fn waiting(&self, subscriber_and_key: &str) -> Result<Vec<StoredEntry<Letter>>, KvError> {
        Ok(newest_of_each(self.0.read_all(&format!("*.{subscriber_and_key}.*")).await?))
    }

    /// The subscribers and keys for which something is parked, as [`Letters::waiting`] takes them.
    pub(super) async fn parked(&self) -> Result<Vec<String>, KvError> {
        let bucket_keys = self.0.keys(&pattern(State::Parked.as_str())).await?;
        let middle = |bucket_key: &String| Some(bucket_key.split_once('.')?.1.rsplit_once('.')?.0.to_owned());
        let mut middles: Vec<String> = bucket_keys.iter().filter_map(middle).collect();
        middles.sort_unstable();
        middles.dedup();
        Ok(middles)
    }

    /// Finds a dead letter by name, in any state.
    pub(super) async fn find(&self, name: &str) -> Result<Option<StoredEntry<Letter>>, KvError> {
        let copies = self.0.read_each(bucket_keys(name).into()).await?;
        Ok(copies.into_iter().max_by_key(|copy| copy.revision))
    }

    /// Stores a dead letter. Idempotent.
    pub(super) async fn insert(&self, letter: &DeadLetter<'_>, history: Vec<FailedAttempt>) -> Result<(), KvError> {
        let name = name_of(letter.subscriber, letter.key, letter.event_id);
        if self.find(&name).await?.is_some() {
            return Ok(());
        }
        let message = self.message(letter).await?;
        let bucket_key = bucket_key(letter.state.as_str(), &name);
        match self.0.create(&bucket_key, &Letter::of(letter, history, message), Lifetime::OfBucket).await {
            Err(KvError::Conflict { .. }) => Ok(()),
            kept => kept.map(drop),
        }
    }

    /// Replaces the dead letter that was read, and moves it if its state has changed.
    ///
    /// # Errors
    /// [`KvError::Conflict`] when it was written or removed concurrently.
    pub(super) async fn rewrite(&self, read: &StoredEntry<Letter>, letter: &Letter) -> Result<(), KvError> {
        let bucket_key = bucket_key(&letter.state, &letter.name());
        if bucket_key == read.key {
            return self.0.update(&bucket_key, letter, read.revision, Lifetime::OfBucket).await.map(drop);
        }
        let moved = match self.0.get::<Letter>(&bucket_key).await? {
            // Left behind by a process that died during a move.
            Some(Found { revision, .. }) => self.0.update(&bucket_key, letter, revision, Lifetime::OfBucket).await?,
            None => self.0.create(&bucket_key, letter, Lifetime::OfBucket).await?,
        };
        let removed = self.0.remove(&read.key, read.revision).await;
        if matches!(removed, Err(KvError::Conflict { .. })) {
            // The dead letter has changed since it was read, so undo the move.
            self.0.remove(&bucket_key, moved).await?;
        }
        removed
    }

    /// Changes a dead letter, rereading it first: it may have been discarded meanwhile.
    pub(super) async fn change(
        &self,
        name: &str,
        change: impl Fn(&StoredEntry<Letter>) -> Letter,
    ) -> Result<(), KvError> {
        let mut races = 0;
        while let Some(stored) = self.find(name).await? {
            match self.rewrite(&stored, &change(&stored)).await {
                Err(KvError::Conflict { .. }) if races < RACES_MAX => races += 1,
                written => return written,
            }
        }
        Ok(())
    }

    /// Removes the parked and dead copies of a discarded dead letter, which a process that died during a move may have left.
    /// Later events of its key would wait behind them forever.
    pub(super) async fn forget_waiting(&self, name: &str) -> Result<(), KvError> {
        for state in [State::Parked, State::Dead] {
            let bucket_key = bucket_key(state.as_str(), name);
            if let Some(found) = self.0.get::<Letter>(&bucket_key).await? {
                self.0.remove(&bucket_key, found.revision).await?;
            }
        }
        Ok(())
    }

    /// Removes the dead letter of a settled delivery, in any state.
    pub(super) async fn remove(&self, name: &str) -> Result<(), KvError> {
        for bucket_key in bucket_keys(name) {
            let mut races = 0;
            while let Some(StoredEntry { value, revision, .. }) = self.0.read::<Letter>(&bucket_key).await? {
                match self.0.remove(&bucket_key, revision).await {
                    Err(KvError::Conflict { .. }) if races < RACES_MAX => races += 1,
                    removed => {
                        removed?;
                        self.remove_parts(value.event_id, &value.subscriber, &value.message).await?;
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Removes the dead letter of a delivery that turned out to be settled.
    pub(super) async fn remove_settled(&self, letter: &DeadLetter<'_>) -> Result<(), KvError> {
        self.remove(&name_of(letter.subscriber, letter.key, letter.event_id)).await
    }
}

/// Returns the `<subscriber>.<key>` part of a bucket key.
pub(super) fn subscriber_key(subscriber: &str, key: &str) -> String {
    format!("{subscriber}.{}", token(key))
}

/// Returns a dead letter's name: the suffix of its bucket key in every state.
pub(super) fn name_of(subscriber: &str, key: &str, event_id: Uuid) -> String {
    format!("{}.{event_id}", subscriber_key(subscriber, key))
}

/// Returns the bucket key of a dead letter in this state.
fn bucket_key(state: &str, name: &str) -> String {
    if state == letter::DISCARDED { format!("{state}.letter.{name}") } else { format!("{state}.{name}") }
}

/// Returns all bucket keys that a dead letter may have.
fn bucket_keys(name: &str) -> [String; 3] {
    [State::Parked.as_str(), State::Dead.as_str(), letter::DISCARDED].map(|state| bucket_key(state, name))
}

/// Returns the pattern for all dead letters in the state `parked` or `dead`.
fn pattern(state: &str) -> String {
    format!("{state}.*.*.*")
}

/// Retains the newest copy of each dead letter, and sorts them in stream order.
fn newest_of_each(letters: Vec<StoredEntry<Letter>>) -> Vec<StoredEntry<Letter>> {
    let mut newest: HashMap<String, StoredEntry<Letter>> = HashMap::new();
    for letter in letters {
        let known = newest.entry(letter.value.name()).or_insert_with(|| letter.clone());
        if known.revision < letter.revision {
            *known = letter;
        }
    }
    let mut letters: Vec<StoredEntry<Letter>> = newest.into_values().collect();
    letters.sort_unstable_by_key(StoredEntry::order);
    letters
}

/// Encodes an event key as one token of a bucket key: unchanged, or hashed if it is long or has special characters.
fn token(key: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    if !key.is_empty() && key.len() <= KEY_CHARS_MAX && key.bytes().all(is_plain) {
        return key.to_owned();
    }
    let hash = hex::encode(Sha256::digest(key));
    // No plain key begins like this.
    format!("={hash}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_one_token_and_no_two_are_the_same() {
        let keys = ["0195-a_B", "", "a.b", "a*", ">", "grün", &"x".repeat(65), &"x".repeat(66), "a b"];
        let tokens: std::collections::BTreeSet<_> = keys.iter().map(|key| token(key)).collect();
        assert_eq!(tokens.len(), keys.len());
        for token in tokens {
            assert!(token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_=".contains(&byte)), "{token}");
        }
        assert_eq!(token("0195-a_B"), "0195-a_B", "readable as it is");
    }

    /// The pattern for a key's dead letters has four tokens.
    #[test]
    fn discarded_dead_letters_do_not_match_a_key_pattern() {
        let name = name_of("send-note", "k", Uuid::from_u128(1));
        let tokens = bucket_keys(&name).map(|bucket_key| bucket_key.split('.').count());
        assert_eq!(tokens, [4, 4, 5]);
    }
}
