//! What was published stands. After a database has gone back in time, a transaction that is repeated must publish what the stream
//! already holds. Where it does not, its events are held: their keys publish nothing until a person has settled that.

use std::collections::BTreeSet;

use serde_json::Value;
use sqlx::{PgConnection, PgExecutor};
use uuid::Uuid;

use super::StagedFact;

/// An event of this service that the stream holds.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    pub(crate) event_id: Uuid,
    pub(crate) event_type: String,
    pub(crate) key: String,
    pub(crate) payload: Vec<u8>,
    pub(crate) stream_sequence: i64,
}

/// A transaction that was repeated has come to another outcome. It names fields and not their values, which may be personal.
#[derive(Debug, thiserror::Error)]
#[error("the stream holds {published}; now it {now}")]
pub(crate) struct Diverged {
    published: String,
    pub(crate) now: String,
}

impl Diverged {
    /// `now` continues the words "now it".
    pub(crate) fn new(published: &[Published], now: impl Into<String>) -> Self {
        let named = |event: &Published| {
            format!("{} {} at sequence {}", event.event_type, event.event_id, event.stream_sequence)
        };
        let names: Vec<String> = published.iter().map(named).collect();
        Self { published: if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }, now: now.into() }
    }
}

/// Takes the published events out of the staged ones. Others stay: the stream may have got only the first events of a transaction.
pub(crate) fn take(staged: &mut Vec<StagedFact>, published: &[Published]) -> Result<(), Diverged> {
    for event in published {
        let same = |staged: &&StagedFact| {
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
    let read = |body| serde_json::from_slice::<Value>(body).unwrap_or_default();
    match (read(before), read(now)) {
        (Value::Object(before), Value::Object(now)) => {
            let names: BTreeSet<&String> = before.keys().chain(now.keys()).collect();
            names
                .into_iter()
                .filter(|name| before.get(*name) != now.get(*name))
                .map(|name| format!("`{name}`"))
                .collect()
        }
        _ if before == now => Vec::new(),
        _ => vec!["its body".to_owned()],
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

/// Removes and returns what a delivery has to publish again.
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

/// One of these keys that is held, if any is.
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

/// The id of every held event, once with its key and once with its cause's, unless its dead letter was discarded. Deletes those
/// whose dead letter has expired.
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

    fn staged(id: u128, event_type: &str, body: &str) -> StagedFact {
        StagedFact {
            bucket_group: 0,
            event_id: Uuid::from_u128(id),
            subject: String::new(),
            event_type: event_type.to_owned(),
            key: "k".to_owned(),
            headers: String::new(),
            payload: body.into(),
        }
    }

    fn left(mut now: Vec<StagedFact>) -> Result<usize, String> {
        let StagedFact { event_id, event_type, key, payload, .. } = staged(1, "a.paid.v1", r#"{"n":1,"who":"Ada"}"#);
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
    }
}
