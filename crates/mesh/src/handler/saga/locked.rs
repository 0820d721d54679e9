//! The states that a transaction has locked, from loading to saving.

use std::collections::{BTreeMap, HashMap};

use anyhow::{Context, anyhow};
use envelope::{KEY_BYTES_MAX, Metadata};
use futures_util::future::BoxFuture;
use uuid::Uuid;

use super::codec::{self, StateError};
use super::definition::Saga;
use super::outline::SagaOutline;
use super::table::{self, Changes, Row};
use crate::handler::failure::Failure;
use crate::handler::tx::Tx;
use crate::outbox::schedule::changes::spellings;

/// Locked states as JSON, whatever language the steps are in.
pub(crate) struct LockedRows {
    /// By their stored keys.
    entries: BTreeMap<String, Entry>,
    /// The keys of the rows that exist only for their locks.
    created: Vec<String>,
    /// The stored key of each UUID that a step spells differently.
    respelled: HashMap<String, String>,
    /// See [`Changes::found`].
    found: Vec<(Uuid, Row)>,
    /// The keys whose sagas these steps have ended, in all their spellings.
    ended: Vec<String>,
    /// The events whose steps ran at or after an end, which does not cancel what they have scheduled.
    spared: Vec<Uuid>,
}

pub(crate) struct Entry {
    pub(crate) row: Row,
    /// The first step sets it from the state that it finds.
    pub(crate) has_ended: bool,
    /// The flow of the last step that has run here.
    flow: Option<Uuid>,
}

/// The state that a step has left.
pub(crate) struct NewState {
    /// `None` for the default state, if none was stored.
    pub(crate) json: Option<String>,
    pub(crate) version: u16,
    pub(crate) has_ended: bool,
}

pub(crate) fn check_key(saga: &str, key: &str) -> Result<(), Failure> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(Failure::Reject(anyhow!("saga {saga}: a key has 1 to {KEY_BYTES_MAX} bytes")));
    }
    Ok(())
}

// The futures are boxed, so that the statements are compiled here, and not with each service's steps.
impl LockedRows {
    pub(crate) fn load<'a>(tx: &'a mut Tx, saga: &'a str, keys: &'a [String]) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            let db = tx.connection().await?;
            keys.iter().try_for_each(|key| check_key(saga, key))?;
            let rows = table::lock(db, saga, keys).await?;
            let differing = keys.iter().zip(&rows).filter(|(key, row)| **key != row.key);
            let respelled = differing.map(|(key, row)| (key.clone(), row.key.clone())).collect();
            let created = rows.iter().filter(|row| row.state.is_none()).map(|row| row.key.clone()).collect();
            let entries =
                rows.into_iter().map(|row| (row.key.clone(), Entry { row, has_ended: false, flow: None })).collect();
            Ok(Self { entries, created, respelled, found: Vec::new(), ended: Vec::new(), spared: Vec::new() })
        })
    }

    fn stored_key<'a>(&'a self, key: &'a str) -> &'a str {
        self.respelled.get(key).map_or(key, String::as_str)
    }

    pub(crate) fn entry(&mut self, key: &str) -> anyhow::Result<&mut Entry> {
        let stored_key = self.stored_key(key).to_owned();
        self.entries.get_mut(&stored_key).context("the saga's state was not locked")
    }

    /// Accepts the state that the step for `event` left. Returns whether it differs from the stored one.
    pub(crate) fn put(&mut self, key: &str, event: &Metadata, state: NewState) -> Result<bool, Failure> {
        let Entry { row, has_ended, flow } = self.entry(key)?;
        *flow = Some(event.correlation_id);
        let is_changed = state.json != row.state;
        let new = Row { key: row.key.clone(), state: state.json, version: state.version.into(), steps: row.steps + 1 };
        let found = std::mem::replace(row, new);
        let had_ended = std::mem::replace(has_ended, state.has_ended);
        self.found.push((event.occurrence(), found));
        if state.has_ended && !had_ended {
            self.ended.extend(spellings(key));
        }
        if state.has_ended || self.ended.iter().any(|ended| ended == self.stored_key(key)) {
            self.spared.push(event.id);
        }
        Ok(is_changed)
    }

    pub(crate) fn save<'a>(
        self,
        tx: &'a mut Tx,
        outline: &'a SagaOutline,
        subscriber: &'static str,
    ) -> BoxFuture<'a, sqlx::Result<()>> {
        Box::pin(async move {
            let db = tx.connection().await?;
            let saga = outline.name;
            if !self.ended.is_empty() {
                table::cancel_scheduled(db, &outline.subscribers(), &self.ended, &self.spared).await?;
            }
            let (filled, blank): (Vec<_>, Vec<_>) = self.entries.values().partition(|entry| entry.row.state.is_some());
            if !blank.is_empty() {
                let keys: Vec<&str> = blank.iter().map(|entry| entry.row.key.as_str()).collect();
                table::remove(db, saga, &keys).await?;
            }
            let keyed_by_field = outline.keyed_by_field();
            let (rows, flows) = filled.iter().map(|entry| ((&entry.row, entry.has_ended), entry.flow)).unzip();
            table::save(db, &Changes { saga, subscriber, keyed_by_field, rows, flows, found: &self.found }).await
        })
    }

    /// Undoes [`LockedRows::load`] if no other SQL has followed, so that failed steps can leave a shared transaction.
    fn abandon<'a>(self, tx: &'a mut Tx, saga: &'a str) -> BoxFuture<'a, sqlx::Result<()>> {
        Box::pin(async move {
            if tx.has_single_use() {
                let created: Vec<&str> = self.created.iter().map(String::as_str).collect();
                table::remove(tx.connection().await?, saga, &created).await?;
                tx.forget_uses();
            }
            Ok(())
        })
    }
}

/// Locked states of a Rust type. Each step calls [`Locked::take`] and then [`Locked::put`]; several may do so for one key.
pub(super) struct Locked<S> {
    rows: LockedRows,
    /// The state that each key's last step left, which saves the next one decoding it.
    decoded: HashMap<String, S>,
}

impl<S: Saga> Locked<S> {
    pub(super) async fn load(tx: &mut Tx, keys: &[String]) -> Result<Self, Failure> {
        Ok(Self { rows: LockedRows::load(tx, S::NAME, keys).await?, decoded: HashMap::new() })
    }

    pub(super) fn take(&mut self, key: &str) -> Result<S, Failure> {
        if let Some(state) = self.decoded.remove(self.rows.stored_key(key)) {
            return Ok(state);
        }
        let Entry { row, has_ended, .. } = self.rows.entry(key)?;
        let decoded = row.state.as_ref().map(|json| codec::decode(json, row.version, S::VERSION, S::UPCASTS));
        let state: S = decoded.transpose().map_err(|error| failure(S::NAME, key, error))?.unwrap_or_default();
        *has_ended = state.has_ended();
        Ok(state)
    }

    /// Notes in a step's failure the state that the step has found.
    pub(super) fn noted(&self, key: &str, failure: Failure) -> Failure {
        let stored = self.rows.entries.get(self.rows.stored_key(key)).and_then(|entry| entry.row.state.as_deref());
        failure.given(stored.unwrap_or_default())
    }

    /// See [`LockedRows::put`].
    pub(super) fn put(&mut self, key: &str, event: &Metadata, state: &S) -> Result<bool, Failure> {
        let (json, state) = codec::encode(state).map_err(|error| failure(S::NAME, key, error))?;
        // An event that the saga ignores must not leave a state behind, which would never end.
        let is_blank = self.rows.entry(key)?.row.state.is_none()
            && serde_json::to_string(&S::default()).is_ok_and(|blank| blank == json);
        let new = NewState { json: (!is_blank).then_some(json), version: S::VERSION, has_ended: state.has_ended() };
        self.decoded.insert(self.rows.stored_key(key).to_owned(), state);
        self.rows.put(key, event, new)
    }

    /// Saves the states if the steps have succeeded, and passes their result on.
    pub(super) async fn finish<T>(
        self,
        tx: &mut Tx,
        subscriber: &'static str,
        result: Result<T, Failure>,
    ) -> Result<T, Failure> {
        if result.is_ok() {
            self.rows.save(tx, &SagaOutline::of::<S>(), subscriber).await?;
        } else {
            self.rows.abandon(tx, S::NAME).await?;
        }
        result
    }
}

/// Only a state of a newer version is retried: during a rollout, the build that wrote it is about to take over.
pub(crate) fn failure(saga: &str, key: &str, error: StateError) -> Failure {
    let kind = if matches!(error, StateError::Newer { .. }) { Failure::Retry } else { Failure::Reject };
    kind(anyhow::Error::new(error).context(format!("saga {saga}, key {key}")))
}
