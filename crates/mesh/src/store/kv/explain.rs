//! Reports the state of deliveries in a service without a database, from its inbox and dead letters.

use std::collections::{HashMap, HashSet};

use protocol::explain::{Blocked, Blocker, Delivered};
use protocol::gap::Acceptance;
use protocol::subscriber::{PAUSED, Resume};
use sqlx::PgPool;
use uuid::Uuid;

use super::KvInbox;
use super::dead_letters::Letter;
use super::entry::{Entry, State};
use crate::nats::bucket::{KvError, StoredEntry};
use crate::store::Records;
use crate::store::operation::{OperationError, PauseChange};

/// Returns every known delivery of these events to these subscribers, and those that are parked for a subscriber that this build
/// lacks. A missing one has not begun, or is still in its first execution.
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
    let has_letters = is_any_kept || has_parked_for_others(inbox, subscribers).await?;
    let letters = if has_letters { inbox.letters().all().await? } else { Vec::new() };
    let mut known: Vec<Delivered> = entries
        .iter()
        .filter_map(|((event, subscriber), entry)| {
            let is_its_letter = |letter: &&StoredEntry<Letter>| {
                letter.value.event_id == *event && letter.value.subscriber == *subscriber
            };
            delivered(*event, subscriber, entry, letters.iter().find(is_its_letter))
        })
        .collect();
    let of_others =
        letters.iter().map(|letter| &letter.value).filter(|it| !subscribers.contains(it.subscriber.as_str()));
    known.extend(of_others.filter(|letter| events.contains(&letter.event_id)).map(of_letter));
    known.sort_unstable_by(|a, b| (a.event_id, &a.subscriber).cmp(&(b.event_id, &b.subscriber)));
    Ok(known)
}

async fn has_parked_for_others(inbox: &KvInbox, subscribers: &HashSet<&'static str>) -> Result<bool, KvError> {
    let mut others = inbox.letters().bucket().count("parked.*.*.*").await?;
    for subscriber in subscribers {
        if others > 0 {
            others = others.saturating_sub(inbox.letters().bucket().count(&format!("parked.{subscriber}.*.*")).await?);
        }
    }
    Ok(others > 0)
}

/// Without a database, a delivery waits only for the earlier ones of its own subscriber.
async fn blocked(inbox: &KvInbox, events: &[Uuid]) -> Result<Vec<Blocked>, KvError> {
    let mut letters = inbox.letters().all().await?;
    letters.retain(|letter| !letter.value.is_discarded());
    letters.sort_by_key(|letter| (letter.value.stream_sequence, letter.id()));
    let mut firsts = HashMap::new();
    let mut paused = HashMap::new();
    let mut blocked = Vec::new();
    for stored in &letters {
        let letter = &stored.value;
        let subscriber = &stored.value.subscriber;
        let first: &StoredEntry<Letter> = firsts.entry((subscriber, &letter.partition_key)).or_insert(stored);
        if first.value.event_id == letter.event_id || !letter.is_auto_retried() || !events.contains(&letter.event_id) {
            continue;
        }
        let is_paused = match paused.get(subscriber) {
            Some(is_paused) => *is_paused,
            None => inbox.pacing.pause(subscriber).await?.is_some(),
        };
        paused.insert(subscriber, is_paused);
        blocked.push(Blocked {
            event_id: letter.event_id,
            subscriber: subscriber.clone(),
            blocker: blocker(first, is_paused),
        });
    }
    Ok(blocked)
}

fn blocker(stored: &StoredEntry<Letter>, is_paused: bool) -> Blocker {
    let letter = &stored.value;
    let why = match (letter.is_auto_retried(), is_paused) {
        (false, _) => Blocker::DEAD,
        (true, true) => PAUSED,
        (true, false) if letter.history.is_empty() => Blocker::POSTPONED,
        (true, false) => Blocker::RETRYING,
    };
    Blocker {
        id: Some(stored.id()),
        subscriber: letter.subscriber.clone(),
        event_id: letter.event_id,
        event_type: letter.event_type.clone(),
        flow_id: letter.correlation_id,
        why: why.to_owned(),
    }
}

impl Records for KvInbox {
    async fn explain(&self, events: &[Uuid], subscribers: &HashSet<&'static str>) -> anyhow::Result<Vec<Delivered>> {
        Ok(explain(self, events, subscribers).await?)
    }

    async fn blocked(&self, events: &[Uuid]) -> anyhow::Result<Vec<Blocked>> {
        Ok(blocked(self, events).await?)
    }

    async fn set_pause(
        &self,
        subscriber: &str,
        change: &PauseChange,
        revision: Option<i64>,
    ) -> Result<bool, OperationError> {
        Ok(self.pacing.set_pause(subscriber, change, revision).await?)
    }

    async fn last_resume(&self, subscriber: &str) -> Result<Option<Resume>, OperationError> {
        Ok(self.pacing.last_resume(subscriber).await?)
    }

    async fn record_gap(&self, acceptance: &Acceptance) -> Result<(), OperationError> {
        Ok(super::read_position::record(self.letters().bucket(), acceptance).await?)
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
        (_, Some(StoredEntry { value: letter, .. })) => Some(of_letter(letter)),
        // The dead letter was removed.
        (State::DeadLettered, None) => Some(known("no_effect", Some("dead_letter".to_owned()))),
        (State::Failed, None) => Some(retrying(known("retrying", None), entry, entry.attempt)),
        (State::Claimed, None) if entry.attempt > 1 => {
            Some(retrying(known("retrying", None), entry, entry.attempt - 1))
        }
        (State::Claimed, None) => None,
    }
}

fn of_letter(letter: &Letter) -> Delivered {
    Delivered {
        event_id: letter.event_id,
        subscriber: letter.subscriber.clone(),
        state: letter.state.clone(),
        reason: Some(letter.reason.clone()),
        error: Some(letter.detail.clone()),
        attempts: Some(executions(letter.attempts)),
        behind: letter.behind_event,
    }
}

fn retrying(known: Delivered, entry: &Entry, ended: u32) -> Delivered {
    let error = entry.history.last().map(|failed| failed.error.clone());
    Delivered { error, attempts: Some(executions(ended)), ..known }
}

fn executions(count: u32) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
