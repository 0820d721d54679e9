//! The states that a transaction has locked, from loading to saving.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow};
use envelope::{KEY_BYTES_MAX, Metadata};
use sqlx::PgConnection;
use uuid::Uuid;

use super::codec::{self, StateError};
use super::definition::Saga;
use super::outline::SagaOutline;
use super::table::{self, Changes, Row};
use crate::handler::failure::Failure;

/// Locked states. Each step calls [`Locked::take`] and then [`Locked::put`]; several may do so for one key.
pub(super) struct Locked<S> {
    entries: BTreeMap<String, Entry<S>>,
    /// See [`Changes::found`].
    found: Vec<(Uuid, Row)>,
    /// The keys whose sagas these steps have ended.
    ended: Vec<String>,
    /// The events whose steps ran at or after an end, which does not cancel what they have scheduled.
    spared: Vec<Uuid>,
}

struct Entry<S> {
    row: Row,
    /// The state that the last step left, which saves the next one decoding it.
    decoded: Option<S>,
    has_ended: bool,
}

impl<S: Saga> Locked<S> {
    pub(super) async fn load(db: &mut PgConnection, keys: &[String]) -> Result<Self, Failure> {
        if keys.iter().any(|key| key.is_empty() || key.len() > KEY_BYTES_MAX) {
            return Err(Failure::Reject(anyhow!("saga {}: a key has 1 to {KEY_BYTES_MAX} bytes", S::NAME)));
        }
        let rows = table::lock(db, S::NAME, keys).await?;
        let entries =
            rows.into_iter().map(|row| (row.key.clone(), Entry { row, decoded: None, has_ended: false })).collect();
        Ok(Self { entries, found: Vec::new(), ended: Vec::new(), spared: Vec::new() })
    }

    pub(super) fn take(&mut self, key: &str) -> Result<S, Failure> {
        let Entry { row, decoded, has_ended } = self.entries.get_mut(key).context("the saga's state was not locked")?;
        if let Some(state) = decoded.take() {
            return Ok(state);
        }
        let decoded = row.state.as_ref().map(|json| codec::decode(json, row.version, S::VERSION, S::UPCASTS));
        let state: S = decoded.transpose().map_err(|error| failure(S::NAME, key, error))?.unwrap_or_default();
        *has_ended = state.has_ended();
        Ok(state)
    }

    /// Accepts the state that the step for `event` left. Returns whether it differs from the stored one.
    pub(super) fn put(&mut self, key: &str, event: &Metadata, state: &S) -> Result<bool, Failure> {
        let Entry { row, decoded, has_ended } = self.entries.get_mut(key).context("the saga's state was not locked")?;
        let (json, state) = codec::encode(state).map_err(|error| failure(S::NAME, key, error))?;
        // An event that the saga ignores must not leave a state behind, which would never end.
        let is_blank = row.state.is_none() && serde_json::to_string(&S::default()).is_ok_and(|blank| blank == json);
        let json = (!is_blank).then_some(json);
        let is_changed = json != row.state;
        let new = Row { key: key.to_owned(), state: json, version: S::VERSION.into(), steps: row.steps + 1 };
        self.found.push((event.occurrence(), std::mem::replace(row, new)));
        let had_ended = std::mem::replace(has_ended, state.has_ended());
        *decoded = Some(state);
        if *has_ended && !had_ended {
            self.ended.push(key.to_owned());
        }
        if *has_ended || self.ended.iter().any(|ended| ended == key) {
            self.spared.push(event.id);
        }
        Ok(is_changed)
    }

    pub(super) async fn save(self, db: &mut PgConnection, subscriber: &'static str) -> sqlx::Result<()> {
        let steps = SagaOutline::of::<S>().steps;
        if !self.ended.is_empty() {
            let subscribers: Vec<&str> = steps.iter().map(|step| step.subscriber).collect();
            table::cancel_scheduled(db, &subscribers, &self.ended, &self.spared).await?;
        }
        let entries = self.entries.values().map(|entry| (&entry.row, entry.has_ended));
        let (rows, blank): (Vec<_>, Vec<_>) = entries.partition(|(row, _)| row.state.is_some());
        if !blank.is_empty() {
            let keys: Vec<&str> = blank.iter().map(|(row, _)| row.key.as_str()).collect();
            table::remove(db, S::NAME, &keys).await?;
        }
        let keyed_by_field = steps.iter().filter(|step| step.is_keyed_by_field).map(|step| step.subscriber).collect();
        table::save(db, &Changes { saga: S::NAME, subscriber, keyed_by_field, rows, found: &self.found }).await
    }
}

/// Only a state of a newer version is retried: during a rollout, the build that wrote it is about to take over.
fn failure(saga: &str, key: &str, error: StateError) -> Failure {
    let kind = if matches!(error, StateError::Newer { .. }) { Failure::Retry } else { Failure::Reject };
    kind(anyhow::Error::new(error).context(format!("saga {saga}, key {key}")))
}
