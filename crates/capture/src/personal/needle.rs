//! The rule by which a personal value is deleted. Masking may find too much, but deletion must not: `ann@x.org` and
//! `jo+ann@x.org` are two people, as are `Ann Lee` and `Mary Ann Lee`, or `Rene` and `René`. So it shares no folding and no
//! unescaping with that search.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use uuid::Uuid;

use super::tokens::{self, TokenKind};

/// A shorter value would equal amounts and codes by chance.
const BYTES: RangeInclusive<usize> = 6..=1_024;

/// The ASCII characters that a header's value has percent-encoded.
const ENCODED_IN_HEADERS: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// A value that is found where it is a whole field or JSON value, apart from case and Unicode form. A mail address or a UUID is
/// also found as a word of a text, since its syntax shows where it ends.
#[derive(Debug, Clone)]
pub struct Needle {
    /// Normalised. A UUID has a second one, without hyphens.
    spellings: Vec<String>,
    is_word: bool,
}

/// A value that cannot be searched for. The message does not repeat it.
#[derive(Debug, thiserror::Error)]
#[error("the value must be one line of 6 to 1024 bytes; erase the flows of a shorter one with --flow")]
pub struct BadValue;

/// A field of a record, or a string, number or name in its JSON.
#[derive(Debug)]
pub(crate) struct Piece {
    pub(crate) text: String,
    /// The names of the JSON fields around it, joined by dots.
    pub(crate) field: Option<String>,
    is_name: bool,
}

impl Needle {
    /// Prepares the search for `value`, without the white space around it.
    ///
    /// # Errors
    /// When it is too short, too long, has several lines, or has no letter or digit.
    pub fn new(value: &str) -> Result<Self, BadValue> {
        let value = value.trim();
        let has_letter = value.contains(|c: char| c.is_alphanumeric() && !is_combining_mark(c));
        if !BYTES.contains(&value.len()) || value.contains(char::is_control) || !has_letter {
            return Err(BadValue);
        }
        if let Ok(id) = Uuid::try_parse(value) {
            return Ok(Self { spellings: vec![id.to_string(), id.simple().to_string()], is_word: true });
        }
        let is_address = value.split_once('@').is_some_and(|(name, domain)| !name.is_empty() && domain.contains('.'));
        Ok(Self { spellings: vec![normalised(value)], is_word: is_address && !value.contains(char::is_whitespace) })
    }

    /// Whether a record's fields hold the value. The byte 0 or 1 separates them, and they need not be valid UTF-8.
    pub fn is_in(&self, bytes: &[u8]) -> bool {
        pieces(bytes).iter().any(|piece| self.equals(piece))
    }

    /// Whether it is a mail address or a UUID, which means the same in every field. A number or a name does not.
    pub fn is_unique(&self) -> bool {
        self.is_word
    }

    pub(crate) fn spelling(&self) -> &str {
        &self.spellings[0]
    }

    pub(crate) fn equals(&self, piece: &Piece) -> bool {
        let text = normalised(&piece.text);
        if self.is_word && self.spellings.iter().any(|value| has_word(&text, value)) {
            return true;
        }
        // Mr Street must not take every flow that has a field `street`.
        !piece.is_name
            && (self.spellings.contains(&text)
                || decoded_header(&piece.text).is_some_and(|value| self.spellings.contains(&normalised(&value))))
    }
}

/// Splits a record into the texts that are compared one by one.
pub(crate) fn pieces(bytes: &[u8]) -> Vec<Piece> {
    let mut pieces = Vec::new();
    for field in bytes.split(|byte| *byte <= 1) {
        if tokens::is_json(field) {
            push_json(field, &mut Vec::new(), &mut pieces);
        } else {
            pieces.push(Piece { text: String::from_utf8_lossy(field).into_owned(), field: None, is_name: false });
        }
    }
    pieces
}

/// `path` has the current field name of each enclosing object.
fn push_json(json: &[u8], path: &mut Vec<String>, pieces: &mut Vec<Piece>) {
    for token in tokens::scan(json, &BTreeSet::new()) {
        match (token.kind, token.bytes) {
            (TokenKind::Syntax, b"{") => path.push(String::new()),
            (TokenKind::Syntax, b"}") => drop(path.pop()),
            (TokenKind::Syntax, _) => {}
            (TokenKind::Name, _) => {
                path.pop();
                pieces.push(Piece { text: token.text(), field: field_at(path), is_name: true });
                path.push(token.text());
            }
            _ => {
                let text = token.text();
                // A recorded request has its body as a string.
                if text.trim_start().starts_with(['{', '[']) && tokens::is_json(text.as_bytes()) {
                    push_json(text.as_bytes(), path, pieces);
                } else {
                    pieces.push(Piece { text, field: field_at(path), is_name: false });
                }
            }
        }
    }
}

/// Leaves out the runtime's own wrappers, such as `mesh.body`, so that a field has one name in a request and in an event.
fn field_at(path: &[String]) -> Option<String> {
    let names: Vec<&str> = path.iter().map(String::as_str).filter(|name| !name.starts_with("mesh.")).collect();
    (!names.is_empty()).then(|| names.join("."))
}

/// Lower case, not Unicode's case folding, which takes `Weiß` for `Weiss`.
fn normalised(text: &str) -> String {
    if text.is_ascii() {
        return text.trim().to_ascii_lowercase();
    }
    text.trim().nfd().flat_map(char::to_lowercase).map(|c| if c == 'ς' { 'σ' } else { c }).nfc().collect()
}

/// The value that a header stands for, if the text is encoded exactly as a header is.
fn decoded_header(text: &str) -> Option<String> {
    if !text.contains('%') {
        return None;
    }
    let value = percent_decode_str(text).decode_utf8().ok()?;
    utf8_percent_encode(&value, ENCODED_IN_HEADERS).to_string().eq_ignore_ascii_case(text).then(|| value.into_owned())
}

/// Whether `word` stands between characters that no mail address can have there. A semicolon before it may end an
/// escape, as in `o&#39;neill@x.org`.
fn has_word(text: &str, word: &str) -> bool {
    let is_end = |c: Option<char>| c.is_none_or(|c| c.is_whitespace() || ">)]\",;".contains(c));
    text.match_indices(word).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        let after = &text[at + word.len()..];
        before.is_none_or(|c| c.is_whitespace() || "<([\",:".contains(c))
            && is_end(after.strip_prefix(['.', ':', '!', '?']).unwrap_or(after).chars().next())
    })
}
