//! Reports the state of deliveries in a service without a database, from its inbox and dead letters.

use std::collections::HashSet;

use control::explain::Delivered;
use control::subscriber::Pause;
use sqlx::PgPool;
use uuid::Uuid;

use super::KvInbox;
use super::dead_letters::Letter;
use super::entry::{Entry, State};
use crate::nats::bucket::{KvError, StoredEntry};
use crate::store::Records;
use crate::store::operation::OperationError;

/// Returns every known delivery of these events to these subscribers. A missing one has not begun, or is still in its first
/// execution.
async fn explain(
    inbox: &KvInbox,
    events: &[Uuid],
    subscribers: &HashSet<&'static str>,
) -> Result<Vec<Delivered>, KvError> {
    let mut asked = Vec::new();
    for event in events {
        asked.extend(subscribers.iter().map(|subscriber| (*event, (*subscriber).to_owned())));
    }
    let entries = inbox.entries(asked).await?;
    // All dead letters must be read, because a dead letter's bucket key cannot be derived from the event id alone.
    let is_any_kept = entries.values().any(|entry| entry.is_concluded() && entry.state != State::Settled);
    let letters = if is_any_kept { inbox.letters().all().await? } else { Vec::new() };
    let mut known: Vec<Delivered> = entries
        .iter()
        .filter_map(|((event, subscriber), entry)| {
            let is_its_letter = |letter: &&StoredEntry<Letter>| {
                letter.value.event_id == *event && letter.value.subscriber == *subscriber
            };
            delivered(*event, subscriber, entry, letters.iter().find(is_its_letter))
        })
        .collect();
    known.sort_unstable_by(|a, b| (a.event_id, &a.subscriber).cmp(&(b.event_id, &b.subscriber)));
    Ok(known)
}

impl Records for KvInbox {
    async fn explain(&self, events: &[Uuid], subscribers: &HashSet<&'static str>) -> anyhow::Result<Vec<Delivered>> {
        Ok(explain(self, events, subscribers).await?)
    }

    async fn set_pause(&self, subscriber: &str, pause: Option<&Pause>) -> Result<(), OperationError> {
        Ok(self.pacing.set_pause(subscriber, pause).await?)
    }

    async fn parked(&self, subscriber: &str) -> Result<u64, OperationError> {
        Ok(self.letters().bucket().count(&format!("parked.{subscriber}.*.*")).await?)
    }

    fn pool(&self) -> Option<&PgPool> {
        None
    }
}

fn delivered(
    event_id: Uuid,
    subscriber: &str,
    entry: &Entry,
    letter: Option<&StoredEntry<Letter>>,
) -> Option<Delivered> {
    let known = |state: &str, reason: Option<String>| Delivered {
        event_id,
        subscriber: subscriber.to_owned(),
        state: state.to_owned(),
        reason,
        error: None,
        attempts: None,
        behind: None,
    };
    match (entry.state, letter) {
        (State::Settled, _) if entry.no_effect.is_some() => Some(known("no_effect", entry.no_effect.clone())),
        (State::Settled, _) => Some(known("handled", None)),
        (_, Some(StoredEntry { value: letter, .. })) => Some(Delivered {
            error: Some(letter.detail.clone()),
            attempts: Some(executions(letter.attempts)),
            behind: letter.behind_event,
            ..known(&letter.state, Some(letter.reason.clone()))
        }),
        // The dead letter was removed.
        (State::DeadLettered, None) => Some(known("no_effect", Some("dead_letter".to_owned()))),
        (State::Failed, None) => Some(retrying(known("retrying", None), entry, entry.attempt)),
        (State::Claimed, None) if entry.attempt > 1 => {
            Some(retrying(known("retrying", None), entry, entry.attempt - 1))
        }
        (State::Claimed, None) => None,
    }
}

fn retrying(known: Delivered, entry: &Entry, ended: u32) -> Delivered {
    let error = entry.history.last().map(|failed| failed.error.clone());
    Delivered { error, attempts: Some(executions(ended)), ..known }
}

fn executions(count: u32) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
