//! Says what a new event of a key would wait for.

use std::collections::BTreeMap;

use protocol::dead::{Filter, LIMIT_MAX, Summary};
use protocol::explain::{ASKED_MAX, Blocker};
use protocol::holdup::{Holdups, HoldupsRequest};
use protocol::subscriber::PAUSED;
use uuid::Uuid;

use super::request::Refused;
use crate::delivery::Inbox;
use crate::delivery::dead_letter::refusal::AUTO_RETRIED;
use crate::store::{DeadLetterStore, Records};

pub(super) async fn find(store: &impl DeadLetterStore, request: HoldupsRequest) -> Result<Holdups, Refused> {
    let HoldupsRequest { next_of_key, subscribers, earlier } = request;
    if subscribers.len() + earlier.len() > ASKED_MAX {
        return Err(Refused::Bad(format!("at most {ASKED_MAX} subscribers and events in one request")));
    }
    // A retry becomes a dead letter, so the other order could miss it in both.
    let retry = retry_in_lane(store, &earlier).await?;
    let of_key = Filter { key: Some(next_of_key), ..Filter::default() };
    let page = store.list(&of_key, None, LIMIT_MAX).await.map_err(|error| Refused::failed(&error))?;
    let order = store.key_order();
    let mut holdups = Holdups::default();
    for subscriber in subscribers {
        let holds_back = |letter: &&Summary| {
            letter.subscriber == subscriber || order.includes(&subscriber) && order.includes(&letter.subscriber)
        };
        let first = page.letters.iter().filter(holds_back).min_by_key(|letter| (letter.stream_sequence, letter.id));
        let blocker = match first {
            Some(letter) => Some(blocker_of(store, letter).await?),
            None => retry.clone().filter(|_| !order.excludes(&subscriber)),
        };
        if let Some(blocker) = blocker {
            holdups.behind.insert(subscriber, blocker);
        } else if is_paused(store, &subscriber).await? {
            holdups.paused.push(subscriber);
        }
    }
    Ok(holdups)
}

/// The delivery of one of these events that has failed, and waits for its retry in the key's lane.
async fn retry_in_lane(
    store: &impl DeadLetterStore,
    events: &BTreeMap<Uuid, String>,
) -> Result<Option<Blocker>, Refused> {
    let ids = Vec::from_iter(events.keys().copied());
    let deliveries = store.deliveries(&ids).await.map_err(|error| Refused::failed(&*error))?;
    let retry = deliveries.into_iter().find(|delivery| delivery.state == "retrying" && delivery.error.is_some());
    Ok(retry.map(|retry| Blocker {
        id: None,
        subscriber: retry.subscriber,
        event_id: retry.event_id,
        event_type: events.get(&retry.event_id).cloned().unwrap_or_default(),
        flow_id: None,
        why: Blocker::RETRYING.to_owned(),
    }))
}

/// The delivery that this one waits for, which is not on the page of a long backlog, or else this one.
async fn blocker_of(store: &impl DeadLetterStore, letter: &Summary) -> Result<Blocker, Refused> {
    let blocked = store.records().blocked(&[letter.event_id]).await.map_err(|error| Refused::failed(&*error))?;
    if let Some(blocked) = blocked.into_iter().find(|blocked| blocked.subscriber == letter.subscriber) {
        return Ok(blocked.blocker);
    }
    let why = if !AUTO_RETRIED.contains(&letter.reason.as_str()) {
        Blocker::DEAD
    } else if is_paused(store, &letter.subscriber).await? {
        PAUSED
    } else if letter.attempts > 0 {
        Blocker::RETRYING
    } else {
        Blocker::POSTPONED
    };
    Ok(Blocker {
        id: Some(letter.id),
        subscriber: letter.subscriber.clone(),
        event_id: letter.event_id,
        event_type: letter.event_type.clone(),
        flow_id: letter.flow_id,
        why: why.to_owned(),
    })
}

async fn is_paused(store: &impl DeadLetterStore, subscriber: &str) -> Result<bool, Refused> {
    let pause = store.records().pause(subscriber).await.map_err(|error| Refused::failed(&error))?;
    Ok(pause.is_some())
}
