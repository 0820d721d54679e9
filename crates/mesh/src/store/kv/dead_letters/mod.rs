//! Dead letters of a service without a database: a bucket without an age, one entry for each.
//!
//! The place of a letter is `<parked or dead>.<subscriber>.<key>.<event id>`, so that what waits for a key is found by a
//! pattern. A discarded letter waits for nobody and is at `discarded.letter.<subscriber>.<key>.<event id>`, which no such
//! pattern takes. A letter that changes its state is written to its new place before it is taken away from the old one:
//! where there are two, the newer write is the letter.

mod counted;
mod letter;
mod message;

use std::collections::HashMap;

use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::entry::FailedAttempt;
use crate::delivery::dead_letter::{DeadLetter, State};
use crate::nats::bucket::{Bucket, Found, KvError, Lifetime, Placed};

pub(crate) use counted::Counted;
pub(super) use letter::{Discarded, Letter};
pub(super) use message::Message;

/// The longest key that stays readable in the place of the letter.
const KEY_CHARS_MAX: usize = 64;

/// Writes that are tried again because somebody else wrote first.
const RACES_MAX: u32 = 5;

/// The letters of a service. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Letters(Bucket);

impl Letters {
    pub(super) fn new(bucket: Bucket) -> Self {
        Self(bucket)
    }

    /// The bucket, where operations are, too.
    pub(super) fn bucket(&self) -> &Bucket {
        &self.0
    }

    /// The fact of this key that was kept last for the subscriber, if one still is.
    pub(super) async fn last_of_key(&self, subscriber: &str, key: &str) -> Result<Option<Uuid>, KvError> {
        let newest = self.0.newest(&format!("*.{}.*", place_of_key(subscriber, key))).await?;
        Ok(newest.and_then(|letter| letter.rsplit('.').next()?.parse().ok()))
    }

    /// Every letter, in the order of the stream.
    pub(super) async fn all(&self) -> Result<Vec<Placed<Letter>>, KvError> {
        let mut found = Vec::new();
        for state in [State::Parked.as_str(), State::Dead.as_str(), letter::DISCARDED] {
            found.extend(self.0.read_all(&format!("{state}.>")).await?);
        }
        Ok(newest_of_each(found))
    }

    /// Those that wait for the subscriber under this key, in the order of the stream.
    pub(super) async fn of_key(&self, subscriber: &str, key: &str) -> Result<Vec<Placed<Letter>>, KvError> {
        self.waiting(&place_of_key(subscriber, key)).await
    }

    /// The same by the middle of their places.
    pub(super) async fn waiting(&self, subscriber_and_key: &str) -> Result<Vec<Placed<Letter>>, KvError> {
        Ok(newest_of_each(self.0.read_all(&format!("*.{subscriber_and_key}.*")).await?))
    }

    /// The subscribers and keys for which something is parked, as [`Letters::waiting`] takes them.
    pub(super) async fn parked(&self) -> Result<Vec<String>, KvError> {
        let places = self.0.keys(&pattern(State::Parked.as_str())).await?;
        let middle = |place: &String| Some(place.split_once('.')?.1.rsplit_once('.')?.0.to_owned());
        let mut middles: Vec<String> = places.iter().filter_map(middle).collect();
        middles.sort_unstable();
        middles.dedup();
        Ok(middles)
    }

    /// The letter of this name, wherever it is.
    pub(super) async fn find(&self, name: &str) -> Result<Option<Placed<Letter>>, KvError> {
        let copies = self.0.read_each(places(name).into()).await?;
        Ok(copies.into_iter().max_by_key(|copy| copy.revision))
    }

    /// Keeps a delivery. Doing it again changes nothing.
    pub(super) async fn keep(&self, letter: &DeadLetter<'_>, history: Vec<FailedAttempt>) -> Result<(), KvError> {
        let name = name_of(letter.subscriber, letter.key, letter.event_id);
        if self.find(&name).await?.is_some() {
            return Ok(());
        }
        let message = self.message(letter).await?;
        let place = place(letter.state.as_str(), &name);
        match self.0.create(&place, &Letter::of(letter, history, message), Lifetime::OfBucket).await {
            Err(KvError::Conflict { .. }) => Ok(()),
            kept => kept.map(drop),
        }
    }

    /// Writes a letter again over what was read of it, in the place of its state.
    ///
    /// # Errors
    /// [`KvError::Conflict`] when somebody else wrote or removed it meanwhile.
    pub(super) async fn rewrite(&self, read: &Placed<Letter>, letter: &Letter) -> Result<(), KvError> {
        let place = place(&letter.state, &letter.name());
        if place == read.key {
            return self.0.update(&place, letter, read.revision, Lifetime::OfBucket).await.map(drop);
        }
        let moved = match self.0.get::<Letter>(&place).await? {
            // Left behind by a process that ended in between.
            Some(Found { revision, .. }) => self.0.update(&place, letter, revision, Lifetime::OfBucket).await?,
            None => self.0.create(&place, letter, Lifetime::OfBucket).await?,
        };
        let removed = self.0.remove(&read.key, read.revision).await;
        if matches!(removed, Err(KvError::Conflict { .. })) {
            // What was read is not the letter any more, so this is not what becomes of it.
            self.0.remove(&place, moved).await?;
        }
        removed
    }

    /// Takes away the copies of a discarded letter that were left where letters wait, by processes that ended while they moved
    /// it: later facts of its key would wait behind them for ever.
    pub(super) async fn forget_waiting(&self, name: &str) -> Result<(), KvError> {
        for state in [State::Parked, State::Dead] {
            let place = place(state.as_str(), name);
            if let Some(found) = self.0.get::<Letter>(&place).await? {
                self.0.remove(&place, found.revision).await?;
            }
        }
        Ok(())
    }

    /// Takes away a letter whose delivery is settled, wherever it is.
    pub(super) async fn remove(&self, name: &str) -> Result<(), KvError> {
        for place in places(name) {
            let mut races = 0;
            while let Some(Placed { value, revision, .. }) = self.0.read::<Letter>(&place).await? {
                match self.0.remove(&place, revision).await {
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

    /// Takes the letter of a delivery away that turned out to be settled.
    pub(super) async fn take_back(&self, letter: &DeadLetter<'_>) -> Result<(), KvError> {
        self.remove(&name_of(letter.subscriber, letter.key, letter.event_id)).await
    }
}

/// What all places of the letters of a subscriber under a key have in the middle.
pub(super) fn place_of_key(subscriber: &str, key: &str) -> String {
    format!("{subscriber}.{}", token(key))
}

/// What all places of a letter end with.
fn name_of(subscriber: &str, key: &str, event_id: Uuid) -> String {
    format!("{}.{event_id}", place_of_key(subscriber, key))
}

/// Where a letter of this state is.
fn place(state: &str, name: &str) -> String {
    if state == letter::DISCARDED { format!("{state}.letter.{name}") } else { format!("{state}.{name}") }
}

/// Wherever a letter may be.
fn places(name: &str) -> [String; 3] {
    [State::Parked.as_str(), State::Dead.as_str(), letter::DISCARDED].map(|state| place(state, name))
}

/// All letters of a state that wait.
fn pattern(state: &str) -> String {
    format!("{state}.*.*.*")
}

/// One of each name, in the order of the stream.
fn newest_of_each(letters: Vec<Placed<Letter>>) -> Vec<Placed<Letter>> {
    let mut newest: HashMap<String, Placed<Letter>> = HashMap::new();
    for letter in letters {
        let known = newest.entry(letter.value.name()).or_insert_with(|| letter.clone());
        if known.revision < letter.revision {
            *known = letter;
        }
    }
    let mut letters: Vec<Placed<Letter>> = newest.into_values().collect();
    letters.sort_unstable_by_key(Placed::order);
    letters
}

/// The key of a fact as one token of a bucket's key: itself, or its hash when it is long or has other characters.
fn token(key: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    if !key.is_empty() && key.len() <= KEY_CHARS_MAX && key.bytes().all(is_plain) {
        return key.to_owned();
    }
    let hash: String = Sha256::digest(key).iter().map(|byte| format!("{byte:02x}")).collect();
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

    /// A pattern that finds what waits for a key has four tokens.
    #[test]
    fn only_what_waits_is_where_a_key_is_looked_for() {
        let name = name_of("send-note", "k", Uuid::from_u128(1));
        let tokens = places(&name).map(|place| place.split('.').count());
        assert_eq!(tokens, [4, 4, 5]);
    }
}
