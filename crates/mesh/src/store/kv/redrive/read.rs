//! Lists and shows dead letters for operators.

use envelope::RawMessage;
use protocol::dead::{Details, Filter, Page, Payload, Summary};
use serde_json::{Value, json};
use time::OffsetDateTime;

use crate::nats::bucket::{KvError, StoredEntry};
use crate::store::kv::KvInbox;
use crate::store::kv::dead_letters::Letter;
use crate::store::operation::BEHIND_MAX;

/// Reads a page, newest first. `cursor` is the id of the last dead letter on the previous page.
pub(crate) async fn list(inbox: &KvInbox, filter: &Filter, cursor: Option<i64>, limit: u16) -> Result<Page, KvError> {
    let mut letters = inbox.letters().all().await?;
    letters.retain(|letter| filter.takes(&letter.candidate()) && cursor.is_none_or(|cursor| letter.id() < cursor));
    letters.sort_unstable_by_key(|letter| std::cmp::Reverse(letter.id()));
    let more = letters.len() > usize::from(limit);
    letters.truncate(usize::from(limit));
    let next_cursor = letters.last().filter(|_| more).map(StoredEntry::id);
    Ok(Page { letters: letters.iter().map(summary).collect(), next_cursor })
}

/// Reads one dead letter; `None` if there is none with that id.
pub(crate) async fn show(inbox: &KvInbox, id: i64) -> Result<Option<Details>, KvError> {
    let letters = inbox.letters().all().await?;
    let Some(letter) = letters.iter().find(|letter| letter.id() == id) else { return Ok(None) };
    let Letter { event_id, subscriber, message, history, build, .. } = &letter.value;
    let raw = inbox.letters().raw(*event_id, subscriber, message).await?;
    let raw = raw.unwrap_or_else(|corrupt| RawMessage {
        subject: corrupt.to_string(),
        headers: Vec::new(),
        body: Vec::new(),
    });
    let is_of_key = |other: &&StoredEntry<Letter>| {
        other.value.subscriber == *subscriber
            && other.value.partition_key == letter.value.partition_key
            && !other.value.is_discarded()
    };
    let of_key: Vec<&StoredEntry<Letter>> = letters.iter().filter(is_of_key).collect();
    let before = of_key.iter().rfind(|other| other.order() < letter.order());
    let behind = of_key.iter().filter(|other| other.order() > letter.order() && !letter.value.is_discarded());
    let behind: Vec<_> = behind.map(|other| other.value.event_id).collect();
    Ok(Some(Details {
        summary: summary(letter),
        history: json!(history),
        subject: raw.subject,
        headers: serde_json::to_value(raw.headers).unwrap_or(Value::Null),
        payload: Payload::of(raw.body),
        build: build.clone(),
        waits_for: before.map(|other| other.value.event_id),
        behind_count: i64::try_from(behind.len()).unwrap_or(i64::MAX),
        behind: behind.into_iter().take(usize::try_from(BEHIND_MAX).unwrap_or(usize::MAX)).collect(),
        can_be_redriven: true,
    }))
}

fn summary(letter: &StoredEntry<Letter>) -> Summary {
    let Letter { subscriber, event_id, event_type, partition_key, correlation_id, state, reason, detail, .. } =
        &letter.value;
    let discarded = letter.value.discarded.as_ref();
    Summary {
        id: letter.id(),
        subscriber: subscriber.clone(),
        event_id: *event_id,
        event_type: event_type.clone(),
        key: partition_key.clone(),
        flow_id: *correlation_id,
        state: state.clone(),
        reason: reason.clone(),
        detail: detail.clone(),
        attempts: i32::try_from(letter.value.attempts).unwrap_or(i32::MAX),
        behind_event: letter.value.behind_event,
        stream_sequence: i64::try_from(letter.value.stream_sequence).unwrap_or(i64::MAX),
        kept_at: letter.kept_at(),
        retry_at: letter.value.retry_after_millis.map(|_| retry_at(letter)),
        discarded_at: discarded.map(|discarded| discarded.at.as_offset()),
        discarded_by: discarded.map(|discarded| discarded.by.clone()),
        discard_reason: discarded.map(|discarded| discarded.reason.clone()),
    }
}

/// The earliest retry time, by the server's clock. Each process times the wait on its own.
fn retry_at(letter: &StoredEntry<Letter>) -> OffsetDateTime {
    letter.written_at + letter.value.retry_after()
}
