//! Splits a body into JSON tokens, and marks those in personal fields.
//!
//! It accepts any bytes, because a dead letter often holds a broken body, and the tokens together are the body again.

use std::collections::BTreeSet;

use serde::de::IgnoredAny;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// A string before a colon.
    Name,
    String,
    Number,
    /// Unquoted text, which only a broken body has.
    Word,
    /// Punctuation, white space, `true`, `false` or `null`.
    Syntax,
}

#[derive(Debug)]
pub(crate) struct Token<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) kind: TokenKind,
    /// Whether it is in the value of a personal field.
    pub(crate) is_personal: bool,
}

impl Token<'_> {
    pub(crate) fn is_value(&self) -> bool {
        matches!(self.kind, TokenKind::String | TokenKind::Number | TokenKind::Word)
    }

    /// The content of a well-formed string or name.
    pub(crate) fn decoded(&self) -> Option<String> {
        matches!(self.kind, TokenKind::Name | TokenKind::String).then(|| serde_json::from_slice(self.bytes).ok())?
    }

    /// Its content, as far as that can be read.
    pub(crate) fn text(&self) -> String {
        self.decoded().unwrap_or_else(|| String::from_utf8_lossy(self.bytes).trim_matches('"').to_owned())
    }
}

pub(crate) fn scan<'a>(body: &'a [u8], personal_fields: &BTreeSet<String>) -> Vec<Token<'a>> {
    let mut tokens = Vec::new();
    let mut rest = body;
    // How deep the scan is inside a personal value; none outside of one.
    let mut inside: Option<usize> = None;
    while let Some(first) = rest.first() {
        let (bytes, after) = rest.split_at(length(rest));
        let kind = match bytes {
            // A personal field's own value is no name, whatever follows it in a broken body.
            [b'"', ..] if inside != Some(0) && after.trim_ascii_start().starts_with(b":") => TokenKind::Name,
            [b'"', ..] => TokenKind::String,
            b"true" | b"false" | b"null" => TokenKind::Syntax,
            _ if is_separator(*first) => TokenKind::Syntax,
            _ if is_number(bytes) => TokenKind::Number,
            _ => TokenKind::Word,
        };
        let token = Token { bytes, kind, is_personal: inside.is_some() };
        inside = match (first, inside) {
            (_, None) if kind == TokenKind::Name && personal_fields.contains(&token.text()) => Some(0),
            (b'{' | b'[', Some(depth)) => Some(depth + 1),
            (b'}' | b']', Some(depth)) => depth.checked_sub(1),
            (b',', Some(0)) => None,
            _ => inside,
        };
        tokens.push(token);
        rest = after;
    }
    tokens
}

/// Whether the text is exactly one JSON number.
pub(crate) fn is_number(text: &[u8]) -> bool {
    matches!(text, [b'-' | b'0'..=b'9', ..]) && text.last().is_some_and(u8::is_ascii_digit) && is_json(text)
}

pub(crate) fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

fn is_separator(byte: u8) -> bool {
    byte.is_ascii_whitespace() || b"\"{}[],:".contains(&byte)
}

/// The length of a string to its closing quote or the end of the text, of unquoted text, or of one separator.
fn length(text: &[u8]) -> usize {
    match text {
        [b'"', rest @ ..] => {
            let mut escaped = false;
            let closes = |byte: &u8| {
                let closes = !escaped && *byte == b'"';
                escaped = !escaped && *byte == b'\\';
                closes
            };
            rest.iter().position(closes).map_or(text.len(), |inner| inner + 2)
        }
        _ => text.iter().take_while(|byte| !is_separator(**byte)).count().max(1),
    }
}
