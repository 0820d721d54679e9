//! Protects published events after a database rollback. A redone transaction must publish what the stream already holds. If it
//! does not, its events are *held*: their keys publish nothing until an operator has resolved the divergence.

use std::collections::BTreeSet;

use envelope::json::{Json, same_number};
use sqlx::{PgConnection, PgExecutor};
use uuid::Uuid;

use super::StagedEvent;

/// An event of this service that the stream holds.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    pub(crate) event_id: Uuid,
    pub(crate) event_type: String,
    pub(crate) key: String,
    pub(crate) payload: Vec<u8>,
    pub(crate) stream_sequence: i64,
}

/// A redone transaction had a different outcome. The error names fields but not their values, which may be personal.
#[derive(Debug, thiserror::Error)]
#[error("the stream holds {published}; now it {now}")]
pub(crate) struct Diverged {
    published: String,
    pub(crate) now: String,
}

impl Diverged {
    /// `now` completes the phrase "now it" in the message.
    pub(crate) fn new(published: &[Published], now: impl Into<String>) -> Self {
        let named = |event: &Published| {
            format!("{} {} at sequence {}", event.event_type, event.event_id, event.stream_sequence)
        };
        let names: Vec<String> = published.iter().map(named).collect();
        Self { published: if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }, now: now.into() }
    }
}

/// Checks that the published events are staged, and removes them. Others stay: the stream may hold only a transaction's first
/// events.
pub(crate) fn take(staged: &mut Vec<StagedEvent>, published: &[Published]) -> Result<(), Diverged> {
    for event in published {
        let same = |staged: &&StagedEvent| {
            (staged.event_id, &staged.event_type, &staged.key) == (event.event_id, &event.event_type, &event.key)
        };
        let Some(again) = staged.iter().find(same) else {
            let types: Vec<&str> = staged.iter().map(|staged| staged.event_type.as_str()).collect();
            let types = if types.is_empty() { "nothing".to_owned() } else { types.join(", ") };
            return Err(Diverged::new(published, format!("publishes {types}")));
        };
        let fields = differences(&event.payload, &again.payload);
        if !fields.is_empty() {
            let now = format!("publishes {} with another value of {}", again.event_type, fields.join(", "));
            return Err(Diverged::new(published, now));
        }
    }
    staged.retain(|staged| published.iter().all(|event| event.event_id != staged.event_id));
    Ok(())
}

/// The fields in which two bodies differ. Another build may write them in another order.
fn differences(before: &[u8], now: &[u8]) -> Vec<String> {
    let read = |body| Json::parse(body).unwrap_or_default();
    match (read(before), read(now)) {
        (before @ Json::Object(_), now @ Json::Object(_)) => {
            let names: BTreeSet<&String> = before.fields().iter().chain(now.fields()).map(|(name, _)| name).collect();
            let differs =
                |name: &&String| !before.get(name).zip(now.get(name)).is_some_and(|(one, other)| is_same(one, other));
            names.into_iter().filter(differs).map(|name| format!("`{name}`")).collect()
        }
        _ if before == now => Vec::new(),
        _ => vec!["its body".to_owned()],
    }
}

/// Compares numbers by all their digits, and objects whatever the order of their fields.
fn is_same(one: &Json, other: &Json) -> bool {
    match (one, other) {
        (Json::Number(one), Json::Number(other)) => same_number(one, other),
        (Json::Array(one), Json::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
        }
        (Json::Object(fields), Json::Object(others)) => {
            let is_in_other =
                |(name, value): &(String, Json)| other.get(name).is_some_and(|found| is_same(value, found));
            fields.len() == others.len() && fields.iter().all(is_in_other)
        }
        _ => one == other,
    }
}

/// Holds events until the dead letter of this event and subscriber is redriven or discarded.
pub(crate) async fn insert(
    connection: &mut PgConnection,
    (letter_event_id, subscriber): (Uuid, &str),
    events: &[Published],
) -> sqlx::Result<()> {
    for event in events {
        sqlx::query!(
            r#"
            insert into mesh.held_event
                (letter_event_id, subscriber, event_id, event_type, partition_key, payload, stream_sequence)
            values ($1, $2, $3, $4, $5, $6, $7)
            on conflict do nothing
            "#,
            letter_event_id,
            subscriber,
            event.event_id,
            event.event_type,
            event.key,
            event.payload,
            event.stream_sequence,
        )
        .execute(&mut *connection)
        .await?;
    }
    Ok(())
}

/// Removes and returns the held events that a delivery must reproduce.
pub(crate) async fn remove(
    connection: &mut PgConnection,
    event_id: Uuid,
    subscriber: &str,
) -> sqlx::Result<Vec<Published>> {
    sqlx::query_as!(
        Published,
        r#"
        delete from mesh.held_event where letter_event_id = $1 and subscriber = $2
        returning event_id, event_type, partition_key as key, payload, stream_sequence
        "#,
        event_id,
        subscriber,
    )
    .fetch_all(connection)
    .await
}

/// Returns one of these keys that is held, if any.
pub(crate) async fn any_of(connection: &mut PgConnection, keys: &[String]) -> sqlx::Result<Option<String>> {
    sqlx::query_scalar!(
        r#"
        select h.partition_key from mesh.held_event h
        join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
        where h.partition_key = any ($1) and d.state <> 'discarded'
        limit 1
        "#,
        keys,
    )
    .fetch_optional(connection)
    .await
}

/// Lists the id of every held event twice: with its own key and with its cause's key. The keys are `None` if its dead letter
/// was discarded. Also deletes held events whose dead letter has expired.
pub(crate) async fn all(executor: impl PgExecutor<'_>) -> sqlx::Result<Vec<(Uuid, Option<String>)>> {
    sqlx::query!(
        r#"
        with expired as (
            delete from mesh.held_event h
            where not exists (select from mesh.dead_letter where event_id = h.letter_event_id and subscriber = h.subscriber)
        )
        select h.event_id, case when d.state <> 'discarded' then k.key end as key
        from mesh.held_event h
        join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
        cross join lateral (values (h.partition_key), (d.partition_key)) as k (key)
        "#,
    )
    .map(|row| (row.event_id, row.key))
    .fetch_all(executor)
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn staged(id: u128, event_type: &str, body: &str) -> StagedEvent {
        StagedEvent {
            joining: None,
            bucket_group: 0,
            event_id: Uuid::from_u128(id),
            subject: String::new(),
            event_type: event_type.to_owned(),
            key: "k".to_owned(),
            headers: String::new(),
            payload: body.into(),
        }
    }

    fn left(mut now: Vec<StagedEvent>) -> Result<usize, String> {
        let StagedEvent { event_id, event_type, key, payload, .. } = staged(1, "a.paid.v1", r#"{"n":1,"who":"Ada"}"#);
        let published = [Published { event_id, event_type, key, payload, stream_sequence: 7 }];
        take(&mut now, &published).map(|()| now.len()).map_err(|diverged| diverged.now)
    }

    #[test]
    fn a_repeat_has_to_stage_the_same_event_and_may_stage_more() {
        let same = || staged(1, "a.paid.v1", r#"{"who":"Ada","n":1}"#);
        assert_eq!(left(vec![same()]), Ok(0));
        assert_eq!(left(vec![same(), staged(2, "a.noted.v1", "{}")]), Ok(1));
        assert_eq!(left(Vec::new()).unwrap_err(), "publishes nothing");
        assert_eq!(left(vec![staged(1, "a.declined.v1", "{}")]).unwrap_err(), "publishes a.declined.v1");
        let other = left(vec![staged(1, "a.paid.v1", r#"{"n":1,"who":"Eve"}"#)]);
        assert_eq!(other.unwrap_err(), "publishes a.paid.v1 with another value of `who`");
        let rounded = left(vec![staged(1, "a.paid.v1", r#"{"n":1.00000000000000000001,"who":"Ada"}"#)]);
        assert_eq!(rounded.unwrap_err(), "publishes a.paid.v1 with another value of `n`");
        assert_eq!(differences(b"[1.00000000000000000001]", b"[1.00000000000000000002]"), ["its body"]);
    }
}
