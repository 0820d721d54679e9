//! Rewrites what CloudEvents allows other producers to send into the one form that the strict decoder reads.
//!
//! That is structured mode, ids that are no UUIDs, and events without a time or a flow.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::{HeaderError, MESSAGE_BYTES_MAX, ProfileError, Timestamp, headers, ids, percent, profile};

pub(crate) type Headers = Vec<(String, String)>;

/// The media type of one event in structured mode. Every other format of that mode begins like it.
const STRUCTURED: &str = "application/cloudevents+json";
const ANY_STRUCTURED: &str = "application/cloudevents";

/// The headers that hold ids.
const IDS: [&str; 4] = [headers::CE_ID, headers::CE_CAUSATIONID, headers::CE_OCCURRENCEID, headers::CE_CORRELATIONID];

/// Why a message in structured mode cannot be read.
pub(crate) enum Unreadable {
    Headers(HeaderError),
    Profile(ProfileError),
}

/// The headers and the body that a message in structured mode would have in binary mode. None for any other message.
pub(crate) fn unwrapped(lines: &Headers, body: &[u8]) -> Result<Option<(Headers, Vec<u8>)>, Unreadable> {
    let media = structured_media(lines);
    // The NATS binding of CloudEvents 1.0.2 has no headers at all, and some SDKs still send none.
    if media.is_none() && raw_value(lines, headers::CE_SPECVERSION).is_some() {
        return Ok(None);
    }
    let fields = serde_json::from_slice::<BTreeMap<String, &RawValue>>(body).ok();
    let fields = match (fields.filter(|fields| fields.contains_key("specversion")), media) {
        (None, None) => return Ok(None),
        (Some(fields), None) => fields,
        (Some(fields), Some(media)) if media == STRUCTURED => fields,
        (_, Some(media)) => return Err(Unreadable::Headers(HeaderError::StructuredMode(media))),
    };
    // A map takes the last of two ids without a word.
    profile::check_within(body, MESSAGE_BYTES_MAX).map_err(Unreadable::Profile)?;
    let is_envelope = |name: &str| name.starts_with("ce-") || name == headers::CONTENT_TYPE;
    let others = lines.iter().filter(|(name, _)| !is_envelope(&name.to_ascii_lowercase())).cloned();
    let lines = others.chain(fields.iter().filter_map(|(name, value)| attribute(name, value))).collect();
    Ok(Some((lines, data(&fields).map_err(Unreadable::Headers)?)))
}

fn structured_media(lines: &Headers) -> Option<String> {
    let media = raw_value(lines, headers::CONTENT_TYPE)?.split(';').next()?.trim();
    let is_structured = media.get(..ANY_STRUCTURED.len())?.eq_ignore_ascii_case(ANY_STRUCTURED);
    is_structured.then(|| media.to_ascii_lowercase())
}

/// The header of one attribute. None for the data, and for what can be no attribute.
fn attribute(name: &str, value: &RawValue) -> Option<(String, String)> {
    if name == "data" || !name.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None;
    }
    let text = match value.get().as_bytes().first()? {
        b'"' => serde_json::from_str(value.get()).ok()?,
        b'{' | b'[' | b'n' => return None,
        _ => value.get().to_owned(),
    };
    Some((format!("ce-{}", name.to_ascii_lowercase()), percent::encode(&text)))
}

/// SDKs write data that they were given as bytes into `data_base64`, even when it is JSON.
fn data(fields: &BTreeMap<String, &RawValue>) -> Result<Vec<u8>, HeaderError> {
    let field = |name| fields.get(name).map(|value| value.get()).filter(|json| *json != "null");
    match (field("data"), field("data_base64")) {
        (Some(_), Some(_)) => Err(HeaderError::Contradiction("data_base64".to_owned())),
        (data, None) => Ok(data.unwrap_or_default().into()),
        (None, Some(json)) => {
            let bytes = serde_json::from_str::<String>(json).ok().and_then(|text| STANDARD.decode(text).ok());
            // The value stays out of the error: it is the event's data.
            bytes.ok_or(HeaderError::Invalid { name: "data_base64", value: "…".to_owned(), expected: "Base64" })
        }
    }
}

/// Turns ids into UUIDs, and fills in the time and the flow. Whatever else is wrong stays, for the decoder to name.
pub(crate) fn complete(lines: &mut Headers, stored_at: Timestamp) {
    let Some(source) = value(lines, headers::CE_SOURCE).map(Cow::into_owned) else { return };
    let original = value(lines, headers::CE_ID).filter(|id| Uuid::try_parse(id).is_err());
    let original = original.map(|id| percent::encode(&id));
    for (name, raw) in lines.iter_mut().filter(|(name, _)| IDS.iter().any(|id| name.eq_ignore_ascii_case(id))) {
        if let Some(id) = percent::decode(raw).ok().filter(|id| !id.is_empty() && Uuid::try_parse(id).is_err()) {
            let is_flow = name.eq_ignore_ascii_case(headers::CE_CORRELATIONID);
            *raw = if is_flow { ids::flow(&id) } else { ids::foreign(&source, &id) }.to_string();
        }
    }
    let mut add = |name: &str, default: &dyn Fn(&Headers) -> Option<String>| {
        if raw_value(lines, name).is_none() {
            let line = default(lines).map(|value| (name.to_owned(), value));
            lines.extend(line);
        }
    };
    add(headers::CE_ORIGINALID, &|_| original.clone());
    add(headers::CE_TIME, &|_| Some(stored_at.to_string()));
    add(headers::CE_CORRELATIONID, &|lines| {
        let key = value(lines, headers::CE_PARTITIONKEY).or_else(|| value(lines, headers::CE_SUBJECT))?;
        Some(ids::flow(&key).to_string())
    });
}

fn raw_value<'a>(lines: &'a Headers, wanted: &str) -> Option<&'a str> {
    lines.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.as_str())
}

fn value<'a>(lines: &'a Headers, name: &str) -> Option<Cow<'a, str>> {
    percent::decode(raw_value(lines, name)?).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests;
