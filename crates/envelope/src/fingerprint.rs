//! Detects whether two messages with one id carry the same event.

use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::{EventType, number, profile};

/// SHA-256 over the canonical form of type, subject and data.
///
/// It ignores field order, white space, escapes, `1.0` for `1`, a null field for an absent one, and all headers other
/// than the type and the subject (`key`). A body outside the JSON profile has no canonical form, so its bytes are
/// hashed.
pub fn fingerprint(event_type: &EventType, subject: &str, body: &[u8]) -> [u8; 32] {
    let canonical = canonical(body);
    let (kind, data): (&[u8], &[u8]) = match &canonical {
        Some(text) => (b"json", text.as_bytes()),
        None => (b"bytes", body),
    };
    let mut hash = Sha256::new();
    for part in [event_type.to_string().as_bytes(), subject.as_bytes(), kind, data] {
        hash.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

fn canonical(body: &[u8]) -> Option<String> {
    profile::check(body).ok()?;
    let text = number::plain_integers(std::str::from_utf8(body).ok()?);
    // `serde_json` sorts maps by key unless its feature `preserve_order` is on, which the build checks.
    let mut value: Value = serde_json::from_str(&text).ok()?;
    drop_null_fields(&mut value);
    Some(value.to_string())
}

/// Removes fields whose value is null: readers treat null and absent alike.
pub(crate) fn drop_null_fields(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_null_fields);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_null_fields),
        _ => {}
    }
}

#[cfg(test)]
mod tests;
