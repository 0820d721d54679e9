//! The header `Idempotency-Key`.

use axum::http::HeaderMap;

use crate::http::Problem;

pub(super) const HEADER: &str = "idempotency-key";

/// Longest key, in characters.
pub(super) const KEY_LEN_MAX: usize = 255;

/// The key that a client chose.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(in crate::http) struct Key(pub(super) String);

impl Key {
    /// The key of a request: 1 to 255 visible ASCII characters, bare or as a quoted string.
    pub(in crate::http) fn from_headers(headers: &HeaderMap) -> Result<Option<Self>, Problem> {
        let mut values = headers.get_all(HEADER).iter();
        let Some(value) = values.next() else { return Ok(None) };
        let malformed = |detail: &str| {
            Problem::bad_request(format!("Idempotency-Key {detail}")).with_field("Idempotency-Key", detail)
        };
        if values.next().is_some() {
            return Err(malformed("was sent more than once"));
        }
        let text = value.to_str().ok().map(str::trim);
        let key = text.and_then(|text| if text.starts_with('"') { unquote(text) } else { Some(text.to_owned()) });
        let visible = |key: &String| key.bytes().all(|byte| byte.is_ascii_graphic());
        match key.filter(|key| (1..=KEY_LEN_MAX).contains(&key.len()) && visible(key)) {
            Some(key) => Ok(Some(Self(key))),
            None => Err(malformed("must be 1 to 255 visible ASCII characters")),
        }
    }
}

/// The content of a structured-field string: `\"` and `\\` are the only escapes.
fn unquote(text: &str) -> Option<String> {
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    let mut key = String::with_capacity(inner.len());
    let mut characters = inner.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => return None,
            '\\' => key.push(characters.next().filter(|escaped| matches!(escaped, '"' | '\\'))?),
            plain => key.push(plain),
        }
    }
    Some(key)
}
