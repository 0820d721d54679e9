//! Truncates a reply or an operational event to fit one message. A message over `max_payload` is never sent, so its receiver
//! would only see a timeout.

use async_nats::Client;
use bytes::Bytes;
use serde_json::Value;

/// Fields of unbounded length: handler errors, and text from foreign publishers.
const FREE_TEXT: [&str; 7] = ["detail", "error", "stop_reason", "last_error", "headers", "subject", "event_type"];

/// The lengths to which such fields are truncated, tried in order.
const TEXT_BYTES: [usize; 3] = [16_384, 2_048, 256];

/// The JSON document as it is, or shortened.
///
/// # Errors
/// The server's `max_payload`, if the document cannot be shortened to that size.
pub(crate) fn fit(document: Bytes, client: &Client) -> Result<Bytes, usize> {
    let limit = client.max_payload();
    within(document, limit).ok_or(limit)
}

fn within(document: Bytes, limit: usize) -> Option<Bytes> {
    if document.len() <= limit {
        return Some(document);
    }
    let mut value: Value = serde_json::from_slice(&document).ok()?;
    let mut lengths = TEXT_BYTES.into_iter();
    loop {
        match lengths.next() {
            Some(length) => cut_texts(&mut value, length, false),
            None => halve_page(&mut value).or_else(|| halve_dead_letter(&mut value))?,
        }
        let shortened = value.to_string();
        if shortened.len() <= limit {
            return Some(shortened.into());
        }
    }
}

fn cut_texts(value: &mut Value, length: usize, is_free: bool) {
    match value {
        Value::String(text) if is_free && text.len() > length => {
            text.truncate(text.floor_char_boundary(length));
            text.push('…');
        }
        Value::Array(items) => items.iter_mut().for_each(|item| cut_texts(item, length, is_free)),
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(name, field)| cut_texts(field, length, FREE_TEXT.contains(&name.as_str())));
        }
        _ => {}
    }
}

/// Halves a page of dead letters, and points its cursor at the rest.
fn halve_page(page: &mut Value) -> Option<()> {
    let letters = page.get_mut("letters")?.as_array_mut().filter(|letters| letters.len() > 1)?;
    letters.truncate(letters.len() / 2);
    page["next_cursor"] = letters.last()?["id"].clone();
    Some(())
}

/// Halves a dead letter's history or payload, whichever is larger. The latest attempts and the payload's full size remain.
fn halve_dead_letter(letter: &mut Value) -> Option<()> {
    let payload = letter.get("payload_base64")?.as_str()?.len();
    let is_history_larger = letter["history"].to_string().len() > payload;
    if let Some(history) = letter["history"].as_array_mut().filter(|history| is_history_larger && history.len() > 1) {
        history.drain(..history.len() / 2);
        return Some(());
    }
    // Four characters of base64 are three bytes.
    let groups = payload / 8;
    for (name, length) in [("payload_base64", 4 * groups), ("payload_text", 3 * groups)] {
        if let Value::String(text) = &mut letter[name] {
            text.truncate(text.floor_char_boundary(length));
        }
    }
    (payload > 0).then_some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shortened(document: &Value, limit: usize) -> Option<Value> {
        let fitting = within(document.to_string().into(), limit)?;
        assert!(fitting.len() <= limit);
        Some(serde_json::from_slice(&fitting).unwrap())
    }

    #[test]
    fn a_page_truncates_texts_before_it_drops_dead_letters() {
        let letters: Vec<Value> = (1..=8).rev().map(|id| json!({ "id": id, "detail": "é".repeat(25_000) })).collect();
        let page = json!({ "letters": letters, "next_cursor": null });
        assert_eq!(shortened(&page, 1_000_000).unwrap(), page);
        let cut = shortened(&page, 20_000).unwrap();
        assert_eq!(cut["letters"][7], json!({ "id": 1, "detail": format!("{}…", "é".repeat(1_024)) }));
        assert_eq!(cut["next_cursor"], Value::Null);
        let ended = shortened(&page, 1_500).unwrap();
        assert_eq!((ended["letters"].as_array().unwrap().len(), &ended["next_cursor"]), (4, &json!(5)));
    }

    #[test]
    fn a_dead_letter_keeps_its_last_attempt_and_the_start_of_its_payload() {
        let history: Vec<Value> = (1..=1_000).map(|attempt| json!({ "attempt": attempt })).collect();
        let letter =
            json!({ "history": history, "payload_base64": "YWJj".repeat(1_000), "payload_text": "abc".repeat(1_000) });
        let cut = shortened(&letter, 2_000).unwrap();
        assert_eq!(cut["history"].as_array().unwrap().last(), Some(&json!({ "attempt": 1_000 })));
        let groups = cut["payload_base64"].as_str().unwrap().len() / 4;
        assert!(groups > 0);
        assert_eq!(
            (&cut["payload_base64"], &cut["payload_text"]),
            (&json!("YWJj".repeat(groups)), &json!("abc".repeat(groups)))
        );
        assert_eq!(shortened(&letter, 10), None);
    }

    #[test]
    fn only_free_text_is_truncated() {
        assert_eq!(shortened(&json!({ "rows": "x".repeat(1_000) }), 500), None);
    }
}
