//! Finds the values of personal fields wherever a flow quotes them. Pseudonyms and the observer's masking share it.

mod mask;
mod needle;
mod reading;
mod resemblance;
pub(crate) mod tokens;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use envelope::headers;
use uuid::Uuid;

pub(crate) use needle::pieces;
pub use needle::{BadValue, Needle};
use reading::{Reading, folded, is_space};
pub(crate) use resemblance::Resemblance;
use tokens::TokenKind;

/// A value of this many bytes is found even inside a word. A shorter one would turn up there by chance.
pub(crate) const DISTINCTIVE_BYTES: usize = 8;

/// The kind of text that is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Free text, which may quote a value that is long enough.
    Text,
    /// A key or a header: like text, and it may also be a value of any length.
    Key,
    /// A name in an object. Field names stay, but a map may be keyed by a value that is more than a word, such as an id.
    Name,
}

impl Scope {
    /// How to search a header. None for those that the envelope gives a fixed form, such as the type and the time.
    pub fn of_header(name: &str, value: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            headers::CE_ID | headers::CE_CORRELATIONID | headers::CE_CAUSATIONID | headers::CE_OCCURRENCEID => {
                Some(Self::Key)
            }
            headers::CE_SOURCE => (!value.starts_with("urn:mesh:")).then_some(Self::Text),
            headers::CE_SUBJECT | headers::CE_PARTITIONKEY | headers::CE_TRACESTATE => Some(Self::Key),
            headers::CE_SCHEDULED | headers::CE_DUETIME | headers::TRACEPARENT => None,
            other if other.starts_with("mesh-") => None,
            other => (!headers::ENVELOPE.contains(&other)).then_some(Self::Key),
        }
    }
}

/// The personal values of a flow. They are found in any case, with or without accents, and under escapes.
#[derive(Debug, Clone, Default)]
pub struct PersonalValues {
    shortest: usize,
    /// The values by their folded text.
    by_folded: BTreeMap<String, BTreeSet<String>>,
}

/// One place where a text has a value.
#[derive(Debug)]
pub struct ValueMatch<'a> {
    /// The value as its personal field has it.
    pub value: &'a str,
    range: Range<usize>,
    /// The punctuation and spaces in it, each with its spelling in the text.
    punctuation: Vec<(char, &'a str)>,
}

impl PersonalValues {
    /// No values yet. Those of fewer than `shortest` bytes will not be looked for inside a text.
    pub fn new(shortest: usize) -> Self {
        Self { shortest, by_folded: BTreeMap::new() }
    }

    /// Adds the strings and numbers in these fields of a body, at any depth. The body may be broken.
    pub fn learn(&mut self, body: &[u8], fields: &BTreeSet<String>) {
        for token in tokens::scan(body, fields).into_iter().filter(|token| token.is_personal) {
            let text = token.text();
            // A map may be keyed by addresses or ids, which no field is named like.
            let is_identity = || text.find('@').is_some_and(|at| at > 0) || Uuid::try_parse(&text).is_ok();
            if token.is_value() || (token.kind == TokenKind::Name && is_identity()) {
                self.insert(&text);
            }
        }
    }

    /// Adds one value.
    pub fn insert(&mut self, value: &str) {
        let without_hyphens = Uuid::try_parse(value).ok().map(|id| id.simple().to_string());
        // Unescaping a text also undoes anything in the value itself that looks like an escape, so every reading is stored.
        let readings = Reading::all(value).into_iter().map(|reading| folded(&reading.text));
        for spelling in readings.chain(without_hyphens).filter(|it| !it.is_empty()) {
            self.by_folded.entry(spelling).or_default().insert(value.to_owned());
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &String> {
        self.by_folded.values().flatten()
    }

    /// Whether all of `text`, such as a number's literal, is a value that is long enough to be recognised.
    pub fn recognises(&self, text: &str) -> bool {
        text.len() >= self.shortest && self.by_folded.get(&folded(text)).is_some_and(|values| values.contains(text))
    }

    /// The text with each value replaced. It is one pass, so a replacement is never searched itself.
    pub fn replace(&self, text: &str, scope: Scope, replacement: impl Fn(&ValueMatch<'_>) -> String) -> String {
        if self.by_folded.is_empty() {
            return text.to_owned();
        }
        let mut all: Vec<ValueMatch<'_>> =
            Reading::all(text).iter().flat_map(|it| self.find(text, it, scope)).collect();
        // A value that is part of a longer one must not break that one up.
        all.sort_by_key(|found| (found.range.start, Reverse(found.range.end)));
        let mut replaced = String::new();
        let mut done = 0;
        for found in all {
            if found.range.start >= done {
                replaced += &text[done..found.range.start];
                replaced += &replacement(&found);
                done = found.range.end;
            }
        }
        replaced + &text[done..]
    }

    fn find<'a>(&'a self, text: &'a str, reading: &Reading, scope: Scope) -> Vec<ValueMatch<'a>> {
        let searched = reading.folded();
        let mut found = Vec::new();
        let is_uuid = text.len() == 36 && Uuid::try_parse(text).is_ok();
        for (needle, values) in self.by_folded.iter().filter(|(needle, _)| searched.text.contains(needle.as_str())) {
            for (start, _) in searched.text.match_indices(needle.as_str()) {
                // Of values that differ only in case or accents, the one that is spelled like this.
                let spelled = values.iter().find(|value| reading.text.contains(value.as_str()));
                let Some(value) = spelled.or(values.first()) else { continue };
                let end = start + needle.len();
                let length = value.trim().len();
                let is_whole = searched.text.trim() == needle;
                let is_word = is_boundary(&searched.text, start) && is_boundary(&searched.text, end);
                let is_quoted = length >= self.shortest && (length >= DISTINCTIVE_BYTES || is_word);
                let counts = match scope {
                    // A part of a UUID equals a value only by chance.
                    _ if is_uuid => is_whole,
                    Scope::Text => is_quoted,
                    Scope::Key => is_quoted || is_whole,
                    Scope::Name => is_quoted && !could_name_a_field(needle),
                };
                let range = searched.source(start..end);
                if counts && !range.is_empty() {
                    let spelling = |(at, mark): (usize, char)| {
                        (mark, &text[searched.source(start + at..start + at + mark.len_utf8())])
                    };
                    let marks = needle.char_indices().filter(|(_, c)| !c.is_alphanumeric());
                    found.push(ValueMatch { value, range, punctuation: marks.map(spelling).collect() });
                }
            }
        }
        found
    }
}

impl ValueMatch<'_> {
    /// A pseudonym with its punctuation spelled as the value's was, so that the escapes around it stay valid.
    pub(crate) fn respell(&self, pseudonym: &str) -> String {
        let mut spelled = String::new();
        let mut punctuation = self.punctuation.iter();
        for c in pseudonym.trim_matches(is_space).chars() {
            if c.is_alphanumeric() {
                spelled.push(c);
                continue;
            }
            let wanted = if is_space(c) { ' ' } else { c };
            // One that the text lacks, such as the hyphen of a UUID, is left out.
            if punctuation.clone().any(|(mark, _)| *mark == wanted) {
                spelled.extend(punctuation.find(|(mark, _)| *mark == wanted).map(|(_, spelling)| *spelling));
            } else if c == ':' {
                // The pseudonym of a time may have seconds where the value had none.
                spelled.push(c);
            }
        }
        spelled
    }
}

/// Whether a word or a number begins or ends here. Scripts without spaces have a boundary everywhere.
fn is_boundary(text: &str, at: usize) -> bool {
    let pair = text[..at].chars().next_back().zip(text[at..].chars().next());
    !pair.is_some_and(|(before, after)| {
        (before.is_ascii_alphabetic() && after.is_ascii_alphabetic())
            || (before.is_ascii_digit() && after.is_ascii_digit())
    })
}

/// Whether a value reads like `shipping` or `address_line2`, and not like an id, an address or a full name.
pub(crate) fn could_name_a_field(value: &str) -> bool {
    value.chars().all(|c| c.is_alphanumeric() || "_-".contains(c))
        && value.chars().filter(char::is_ascii_digit).count() <= 2
}
