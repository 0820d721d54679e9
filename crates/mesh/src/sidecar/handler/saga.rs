//! A saga whose steps are in another program.
//!
//! No transaction spans the request. The state is read and posted, and the answer is committed only if the locked state is still
//! that one. A step is pure, so otherwise it can simply be asked again.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use anyhow::anyhow;
use envelope::{Metadata, RawMessage};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sqlx::PgPool;
use tokio::sync::OwnedMutexGuard;

use crate::handler::failure::Failure;
use crate::handler::saga::codec;
use crate::handler::saga::locked::{self, LockedRows, NewState};
use crate::handler::saga::outline::{SagaOutline, StepOutline};
use crate::handler::saga::table::{self, Row};
use crate::handler::subscriber::Handled;
use crate::handler::tx::Tx;
use crate::outbox::schedule::changes;
use crate::sidecar::handler::RemoteSubscriber;
use crate::sidecar::handler::effects::{self, Allowed, SentEffect};

/// The most names of compensations of one saga. The program chooses them, and each is a label of a metric.
const COMPENSATIONS_MAX: usize = 32;

/// One step's exclusive use of a saga key in this process, from reading its state to the commit.
pub(crate) type Turn = OwnedMutexGuard<()>;

/// Another process has committed a step meanwhile. The step is asked again, however often that happens.
#[derive(Debug, thiserror::Error)]
#[error("another step has changed the saga's state meanwhile")]
pub(crate) struct StateChanged;

pub(crate) struct RemoteSaga {
    pub(crate) outline: SagaOutline,
    pub(crate) version: u16,
    turns: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
    compensations: Mutex<BTreeSet<&'static str>>,
}

/// The state that a step is asked about.
pub(crate) struct ReadState {
    pub(crate) key: String,
    /// `None` for the default state.
    pub(crate) stored: Option<Row>,
    has_ended: bool,
}

/// A step that has been asked about a state.
pub(crate) struct Asked {
    pub(crate) event: Metadata,
    pub(crate) read: ReadState,
    pub(crate) answer: Result<Stepped, Failure>,
}

/// The arguments of `mesh.lock_saga` and `mesh.save_saga`, for a step that runs in the program's own transaction.
#[derive(Serialize)]
pub(crate) struct ClaimedStep {
    saga: &'static str,
    pub(crate) key: String,
    /// The saga's steps, whose scheduled events its end cancels.
    subscribers: Vec<&'static str>,
    keyed_by_field: Vec<&'static str>,
}

/// A step's answer.
#[derive(Deserialize)]
pub(crate) struct Stepped {
    state: Option<Box<RawValue>>,
    version: Option<u16>,
    #[serde(default)]
    ended: bool,
    effects: Vec<SentEffect>,
    compensates: Option<String>,
}

impl RemoteSaga {
    pub(crate) fn new(outline: SagaOutline, version: u16) -> Self {
        Self { outline, version, turns: Mutex::default(), compensations: Mutex::default() }
    }

    pub(crate) fn claimed_step(&self, key: String) -> Result<ClaimedStep, Failure> {
        let outline = &self.outline;
        locked::check_key(outline.name, &key)?;
        let subscribers = outline.subscribers();
        let keyed_by_field = outline.keyed_by_field();
        Ok(ClaimedStep { saga: outline.name, key, subscribers, keyed_by_field })
    }

    /// Waits until no other step of this process works on the key, and reads its state.
    pub(crate) async fn read(&self, pool: &PgPool, key: String) -> Result<(Turn, ReadState), Failure> {
        locked::check_key(self.outline.name, &key)?;
        let turn = self.queue_of(&key).lock_owned().await;
        Ok((turn, self.read_all(pool, vec![key]).await?.remove(0)))
    }

    /// The turn of a valid key on which no other step of this process works.
    pub(crate) fn free_turn(&self, key: &str) -> Option<Turn> {
        locked::check_key(self.outline.name, key).ok()?;
        self.queue_of(key).try_lock_owned().ok()
    }

    /// Reads the states of keys whose turns the caller has.
    pub(crate) async fn read_all(&self, pool: &PgPool, keys: Vec<String>) -> Result<Vec<ReadState>, Failure> {
        let found = table::read_with_ends(pool, self.outline.name, &keys).await?;
        let read = |(key, found): (String, Option<(Row, bool)>)| {
            let (stored, has_ended) = found.unzip();
            let key = stored.as_ref().map_or(key, |row| row.key.clone());
            ReadState { key, stored: stored.filter(|row| row.state.is_some()), has_ended: has_ended == Some(true) }
        };
        Ok(keys.into_iter().zip(found).map(read).collect())
    }

    fn queue_of(&self, key: &str) -> Arc<tokio::sync::Mutex<()>> {
        let key = key.to_ascii_lowercase();
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|_, queue| queue.strong_count() > 0);
        let queue = turns.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(key, Arc::downgrade(&queue));
        queue
    }

    /// Applies the answers for different keys. A failure counts only if its state is still the stored one, too.
    pub(crate) async fn commit(
        &self,
        tx: &mut Tx,
        (subscriber, allowed): (&'static str, Allowed<'_>),
        asked: Vec<Asked>,
    ) -> Result<Vec<Handled>, Failure> {
        let keys: Vec<String> = asked.iter().map(|it| it.read.key.clone()).collect();
        let mut rows = LockedRows::load(tx, self.outline.name, &keys).await?;
        let mut handled = Vec::new();
        let mut changes = Vec::new();
        let is_shared = tx.cause().is_none();
        for Asked { event, read, answer } in asked {
            if is_shared {
                tx.react_to(&event);
            }
            let entry = rows.entry(&read.key)?;
            if content(&entry.row) != read.stored.as_ref().and_then(content) {
                return Err(Failure::Conflict(StateChanged.into()));
            }
            entry.has_ended = read.has_ended;
            let Stepped { state, version, ended, effects, compensates } = answer?;
            let json = self.checked_state(state.as_deref(), &read)?;
            let new = NewState { json, version: version.unwrap_or(self.version), has_ended: ended };
            let is_changed = rows.put(&read.key, &event, new)?;
            changes.extend(effects::stage(allowed.check(&effects)?, tx)?);
            handled.push(match compensates {
                Some(action) => Handled::Compensated(self.compensation(action)),
                None if is_changed || !effects.is_empty() => Handled::Effect,
                None => Handled::NoEffect("state_unchanged"),
            });
        }
        changes::apply(tx.connection().await?, &mut changes).await?;
        rows.save(tx, &self.outline, subscriber).await?;
        Ok(handled)
    }

    fn checked_state(&self, state: Option<&RawValue>, read: &ReadState) -> Result<Option<String>, Failure> {
        let saga = self.outline.name;
        let key = &read.key;
        if state.is_none() && read.stored.is_some() {
            return Err(Failure::Reject(anyhow!(
                "saga {saga}, key {key}: the answer has no `state`, and one is stored"
            )));
        }
        let json = state.map(|state| codec::within_limit(state.get().to_owned())).transpose();
        json.map_err(|error| locked::failure(saga, key, error))
    }

    fn compensation(&self, action: String) -> &'static str {
        let mut known = self.compensations.lock().unwrap_or_else(PoisonError::into_inner);
        match known.get(action.as_str()) {
            Some(action) => action,
            None if known.len() < COMPENSATIONS_MAX && envelope::is_token(&action.replace('-', "_")) => {
                let action = &*action.leak();
                known.insert(action);
                action
            }
            None => "other",
        }
    }
}

fn content(row: &Row) -> Option<(&str, i32)> {
    Some((row.state.as_deref()?, row.version))
}

/// The outline of a step whose saga key is the event's, or else in `field`.
pub(crate) fn step_outline(subscriber: &RemoteSubscriber, field: Option<&'static str>) -> StepOutline {
    let event = subscriber.event;
    let older_majors = subscriber.older_majors;
    let key = move |raw: &RawMessage| {
        let metadata = envelope::peek(raw).ok()?;
        let major = metadata.event_type.major;
        let is_read = metadata.event_type.same_event(event) && (major == event.major || older_majors.contains(&major));
        is_read.then(|| key_of(&metadata, &raw.data(), field).ok()).flatten()
    };
    // A service's definition lives as long as the process.
    StepOutline { subscriber: subscriber.name, key_field: field, personal: &[], key: Box::leak(Box::new(key)) }
}

/// The key of the state that an event concerns.
pub(crate) fn key_of(event: &Metadata, body: &[u8], field: Option<&str>) -> Result<String, Failure> {
    let Some(field) = field else { return Ok(event.key.clone()) };
    match envelope::json::Json::parse(body).ok().as_ref().and_then(|body| body.get(field)) {
        Some(envelope::json::Json::String(key) | envelope::json::Json::Number(key)) => Ok(key.clone()),
        _ => Err(Failure::Reject(anyhow!("the saga's key `{field}` is no string or number in {}", event.event_type))),
    }
}
