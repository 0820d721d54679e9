//! Header values: the percent-encoding of the CloudEvents protocol bindings.
//!
//! The values that the mesh generates need no encoding ([`is_identity`]). Some CloudEvents libraries encode and some do not,
//! and only such values read the same in both.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// The ASCII characters for which [`is_plain`] is false.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'"');

/// Why a header value cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeValueError {
    /// A `%` that is not followed by two hexadecimal digits.
    #[error("a % that is not followed by two hexadecimal digits")]
    Escape,
    /// The decoded bytes are not UTF-8.
    #[error("percent-encoded bytes that are not UTF-8")]
    Utf8,
    /// A control character, raw or encoded.
    #[error("a control character")]
    Control,
}

/// Whether a byte needs no encoding: U+0021 to U+007E without `%` and `"`.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && byte != b'%' && byte != b'"'
}

/// Whether encoding and decoding leave `value` as it is.
pub(crate) fn is_identity(value: &str) -> bool {
    value.bytes().all(is_plain)
}

/// Percent-encodes the UTF-8 bytes that need it, with upper-case digits.
pub(crate) fn encode(value: &str) -> String {
    utf8_percent_encode(value, ENCODED).to_string()
}

/// Undoes double-quoting, then percent-encoding, exactly once each. A value that needs no decoding, as nearly all do, is
/// borrowed.
pub(crate) fn decode(raw: &str) -> Result<Cow<'_, str>, DecodeValueError> {
    let text = unquote(raw.trim_matches([' ', '\t']));
    if text.bytes().all(|byte| is_plain(byte) || byte == b' ' || byte == b'"') {
        return Ok(text);
    }
    // The library leaves a bad escape as it is.
    let begins_with_digits = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(begins_with_digits) {
        return Err(DecodeValueError::Escape);
    }
    let value = percent_decode_str(&text).decode_utf8().map_err(|_| DecodeValueError::Utf8)?.into_owned();
    if value.chars().any(char::is_control) { Err(DecodeValueError::Control) } else { Ok(value.into()) }
}

/// The content of an RFC 7230 quoted string, or the text itself when it is not quoted.
fn unquote(text: &str) -> Cow<'_, str> {
    let Some(inner) = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else {
        return text.into();
    };
    let mut content = String::with_capacity(inner.len());
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        content.push(if c == '\\' { chars.next().unwrap_or('\\') } else { c });
    }
    content.into()
}

#[cfg(test)]
mod tests;
