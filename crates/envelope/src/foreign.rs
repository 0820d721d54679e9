//! Normalizes CloudEvents from other producers into the one form that the strict decoder reads.
//!
//! Any source may use structured mode and ids that are not UUIDs, and may omit the time and the flow id. The other rewrites
//! apply to *external* sources only: a source `urn:mesh:<service>` must follow the mesh's own format. Normalization is
//! idempotent.
//!
//! The SQL function `mesh.read_cause` derives the same ids and flow; change the two together.

mod lines;
mod structured;

use uuid::Uuid;

use crate::headers::{self, is_external};
use crate::{Subject, Timestamp, bucket, ids, percent, subject::is_key};
use lines::{Headers, raw_value, remove, rename, set_default, value};
pub(crate) use structured::Unreadable;

/// The extensions that refer to another event or to a flow.
const REFERENCES: [&str; 3] = [headers::CE_CAUSATIONID, headers::CE_OCCURRENCEID, headers::CE_CORRELATIONID];

fn has_external_source(lines: &Headers) -> bool {
    raw_value(lines, headers::CE_SOURCE).is_some_and(|raw| is_external(percent::decode(raw).as_deref().unwrap_or(raw)))
}

/// The event's headers and data in binary mode. `None` if the message needs no conversion.
pub(crate) fn to_binary(lines: &Headers, body: &[u8]) -> Result<Option<(Headers, Vec<u8>)>, Unreadable> {
    let unwrapped = structured::unwrapped(lines, body)?;
    let (lines, data) = unwrapped.as_ref().map_or((lines, body), |(lines, data)| (lines, data));
    // Data is optional, and an event without data has no fields. An event with `dataref` does have fields, stored elsewhere.
    if data.is_empty() && has_external_source(lines) && raw_value(lines, "ce-dataref").is_none() {
        return Ok(Some((lines.clone(), b"{}".into())));
    }
    Ok(unwrapped)
}

/// Keeps [`complete`] from scoping the occurrence id by the source.
pub(crate) fn finalize_id(lines: &mut Headers) {
    if has_external_source(lines) {
        set_default(lines, headers::MESH_ID_FINAL, "true");
    }
}

/// Normalizes the headers of a binary-mode message received on `subject`. Other defects are left for the decoder to report.
pub(crate) fn complete(lines: &mut Headers, subject: &str, stored_at: Timestamp) {
    let is_external = has_external_source(lines);
    if is_external {
        escape_literals(lines);
        drop_unset(lines);
    }
    let Some(source) = value(lines, headers::CE_SOURCE) else { return };
    if is_external && raw_value(lines, headers::MESH_ID_FINAL).is_none() {
        scope_occurrence(lines, &source);
        finalize_id(lines);
    }
    convert_ids(lines, &source);
    set_default(lines, headers::CE_TIME, &stored_at.to_string());
    let key = value(lines, headers::CE_PARTITIONKEY).or_else(|| value(lines, headers::CE_SUBJECT));
    let flow = key.as_deref().map(ids::flow).filter(|flow| !flow.is_nil());
    if let Some(flow) = flow.or_else(|| occurrence(lines)) {
        set_default(lines, headers::CE_CORRELATIONID, &flow.to_string());
    }
    if is_external {
        choose_key(lines, key, subject);
        let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<u64>().is_ok();
        if value(lines, headers::CE_SEQUENCE).is_some_and(|sequence| !is_number(&sequence)) {
            rename(lines, headers::CE_SEQUENCE, headers::CE_ORIGINALSEQUENCE);
        }
    }
}

/// Not every SDK percent-encodes header values, so a value that cannot be decoded is taken literally.
fn escape_literals(lines: &mut Headers) {
    for (name, raw) in lines {
        let name = name.to_ascii_lowercase();
        if !name.starts_with("ce-") && name != headers::CONTENT_TYPE {
            continue;
        }
        // A control character takes two rounds and stays escaped. In an id, the escaped text could collide with another id.
        while let Err(why) = percent::decode(raw) {
            if why == percent::DecodeValueError::Control && name == headers::CE_ID {
                break;
            }
            *raw = percent::encode(raw.trim_matches([' ', '\t']));
        }
    }
}

/// Removes unset attributes, which SDKs write as an empty string or as the nil UUID.
fn drop_unset(lines: &mut Headers) {
    let is_known = |name: &str| headers::ENVELOPE.iter().any(|known| known.eq_ignore_ascii_case(name));
    lines.retain(|(name, raw)| !(is_known(name) && percent::decode(raw).is_ok_and(|value| value.is_empty())));
    for name in REFERENCES {
        if value(lines, name).is_some_and(|id| Uuid::try_parse(&id).is_ok_and(|id| id.is_nil())) {
            remove(lines, name);
        }
    }
}

/// The occurrence id, if it is a UUID.
fn occurrence(lines: &Headers) -> Option<Uuid> {
    let id = value(lines, headers::CE_OCCURRENCEID).or_else(|| value(lines, headers::CE_ID))?;
    Uuid::try_parse(&id).ok().filter(|id| !id.is_nil())
}

/// Scopes the occurrence id by the source, because even a UUID is unique only within its source. Inboxes deduplicate by the
/// occurrence id, and reactions derive their ids from it. `ce-id` stays, since events of other sources name it as their cause.
fn scope_occurrence(lines: &mut Headers, source: &str) {
    if let Some(id) = occurrence(lines) {
        remove(lines, headers::CE_OCCURRENCEID);
        set_default(lines, headers::CE_OCCURRENCEID, &ids::of_source(id, source).to_string());
    }
}

/// Converts ids that are not UUIDs into UUIDs.
fn convert_ids(lines: &mut Headers, source: &str) {
    let is_text =
        |id: &str| !id.is_empty() && Uuid::try_parse(id).map_or(true, |id| id.is_nil() && is_external(source));
    if let Some(id) = value(lines, headers::CE_ID).filter(|id| is_text(id)) {
        set_default(lines, headers::CE_ORIGINALID, &id);
    }
    let holds_id = |name: &str| REFERENCES.iter().chain([&headers::CE_ID]).any(|id| name.eq_ignore_ascii_case(id));
    for (name, raw) in lines.iter_mut().filter(|(name, _)| holds_id(name)) {
        if let Some(id) = percent::decode(raw).ok().filter(|id| is_text(id)) {
            let is_flow = name.eq_ignore_ascii_case(headers::CE_CORRELATIONID);
            *raw = if is_flow { ids::flow(&id) } else { ids::foreign(source, &id) }.to_string();
        }
    }
}

/// Ensures that the event has one valid ordering key. A key outside the grammar gets a substitute derived from that key alone,
/// which preserves its order. An event without a key is unordered, and gets a unique key.
fn choose_key(lines: &mut Headers, sent: Option<String>, subject: &str) {
    let key = match sent {
        Some(key) if is_key(&key) => Some(key),
        Some(key) => key_in_bucket(ids::flow(&key), bucket(&key)),
        None => occurrence(lines).and_then(|id| key_in_bucket(id, Subject::parse(subject).ok()?.bucket())),
    };
    let Some(key) = key else { return };
    let names = [
        (headers::CE_SUBJECT, headers::CE_ORIGINALSUBJECT),
        (headers::CE_PARTITIONKEY, headers::CE_ORIGINALPARTITIONKEY),
    ];
    for (name, original) in names {
        if value(lines, name).is_some_and(|sent| sent != key) {
            rename(lines, name, original);
        }
    }
    if raw_value(lines, headers::CE_SUBJECT).is_none() {
        set_default(lines, headers::CE_PARTITIONKEY, &key);
    }
}

/// A key in the bucket `wanted`: `id` plus one character. FNV-1a maps 64 consecutive last bytes to 64 different buckets, so one
/// of them fits.
fn key_in_bucket(id: Uuid, wanted: u32) -> Option<String> {
    ('?'..='~').map(|last| format!("{id}{last}")).find(|key| bucket(key) == wanted)
}

#[cfg(test)]
mod tests;
