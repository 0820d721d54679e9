//! Converts an event in CloudEvents' structured mode to binary mode.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;

use super::lines::{Headers, raw_value};
use crate::{HeaderError, MESSAGE_BYTES_MAX, ProfileError, headers, percent, profile};

/// The media type of one event in structured mode. Every other format of that mode begins like it.
const STRUCTURED: &str = "application/cloudevents+json";
const ANY_STRUCTURED: &str = "application/cloudevents";

/// Why a message in structured mode cannot be read.
pub(crate) enum Unreadable {
    Headers(HeaderError),
    Profile(ProfileError),
}

/// The headers and the body that a message in structured mode would have in binary mode. None for any other message.
pub(super) fn unwrapped(lines: &Headers, body: &[u8]) -> Result<Option<(Headers, Vec<u8>)>, Unreadable> {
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
    // Parsing into a map silently takes the last of two duplicate fields, such as two ids. The profile refuses them.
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

/// The header for one attribute. `None` for the data, and for a field that cannot be an attribute.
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
