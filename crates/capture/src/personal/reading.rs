//! The ways to read a text: as it stands, and with each layer of escapes undone.

use std::ops::Range;

use unicode_normalization::char::{decompose_canonical, decompose_compatible, is_combining_mark};

/// Enough for a URL in JSON that an error quotes.
const LAYERS_MAX: usize = 4;
/// Escapes that stand for one fixed character: those of JSON and most languages, and of SQL and CSV.
const FIXED: [(&str, char); 11] = [
    ("\\\"", '"'),
    ("\\'", '\''),
    ("\\\\", '\\'),
    ("\\/", '/'),
    ("\\n", '\n'),
    ("\\r", '\r'),
    ("\\t", '\t'),
    ("\\b", '\u{8}'),
    ("\\f", '\u{c}'),
    ("''", '\''),
    ("\"\"", '"'),
];
/// The bytes of HTML's longest named escape.
const ENTITY_BYTES_MAX: usize = 33;

/// A text that was derived from a source, and knows where each of its characters came from.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) text: String,
    /// For each byte of the text and for its end, the offset in the source.
    offsets: Vec<usize>,
}

impl Reading {
    /// Every layer is searched, because `\n` in `C:\Users\nathalie` only looks like an escape.
    pub(super) fn all(source: &str) -> Vec<Self> {
        std::iter::successors(Some(Self::literal(source)), Self::unescaped).take(1 + LAYERS_MAX).collect()
    }

    pub(super) fn literal(source: &str) -> Self {
        Self { text: source.to_owned(), offsets: (0..=source.len()).collect() }
    }

    /// The part of the source that a part of the text came from.
    pub(super) fn source(&self, part: Range<usize>) -> Range<usize> {
        self.offsets[part.start]..self.offsets[part.end]
    }

    /// Without differences of case, accents and kinds of space.
    pub(super) fn folded(&self) -> Self {
        self.rewritten(|first, _, out| {
            match first {
                _ if is_space(first) => out.push(' '),
                _ if first.is_ascii() => out.push(first.to_ascii_lowercase()),
                // By way of upper case, so that `ß` and `SS` are alike.
                _ => decompose_canonical(first, |part| {
                    if !is_combining_mark(part) {
                        part.to_uppercase().flat_map(char::to_lowercase).for_each(|it| push_plain(it, out));
                    }
                }),
            }
            first.len_utf8()
        })
    }

    /// Only the letters and digits, [folded](Self::folded), and with forms such as full-width ones made plain.
    pub(super) fn letters(&self) -> Self {
        let letters = self.rewritten(|first, _, out| {
            decompose_compatible(first, |part| out.extend(Some(part).filter(|part| part.is_alphanumeric())));
            first.len_utf8()
        });
        letters.folded()
    }

    /// None when there is no escape left.
    fn unescaped(&self) -> Option<Self> {
        let unescaped = self.rewritten(|first, rest, out| {
            let escaped = if matches!(first, '\\' | '%' | '&' | '\'' | '"') { escape(rest) } else { None };
            let (c, length) = escaped.unwrap_or((first, first.len_utf8()));
            out.push(c);
            length
        });
        (unescaped.text != self.text).then_some(unescaped)
    }

    /// `step` gets the next character and the text from there on, writes its output, and returns the bytes that it used.
    fn rewritten(&self, step: impl Fn(char, &str, &mut String) -> usize) -> Self {
        let mut text = String::new();
        let mut offsets = Vec::new();
        let mut at = 0;
        while let Some(first) = self.text[at..].chars().next() {
            let used = step(first, &self.text[at..], &mut text);
            offsets.resize(text.len(), self.offsets[at]);
            at += used;
        }
        offsets.push(self.offsets[at]);
        Self { text, offsets }
    }
}

/// A value as it is searched for in a [folded](Reading::folded) text.
pub(super) fn folded(value: &str) -> String {
    Reading::literal(value).folded().text.trim().to_owned()
}

/// Writes a lower-case letter as it is typed without its stroke or ligature, which Unicode does not decompose.
fn push_plain(letter: char, out: &mut String) {
    match letter {
        'ł' => out.push('l'),
        'ø' => out.push('o'),
        'đ' | 'ð' => out.push('d'),
        'ħ' => out.push('h'),
        'ŧ' => out.push('t'),
        'æ' => out.push_str("ae"),
        'œ' => out.push_str("oe"),
        'þ' => out.push_str("th"),
        'ß' => out.push_str("ss"),
        _ => out.push(letter),
    }
}

/// A query string spells a space as `+`.
pub(super) fn is_space(c: char) -> bool {
    c.is_whitespace() || c == '+'
}

/// The character that `text` begins with an escape of, and the length of that escape.
fn escape(text: &str) -> Option<(char, usize)> {
    let fixed = FIXED.iter().find(|(escape, _)| text.starts_with(escape));
    (fixed.map(|(escape, c)| (*c, escape.len())))
        .or_else(|| utf16(text))
        .or_else(|| utf8(text, "%"))
        .or_else(|| utf8(text, "\\x"))
        .or_else(|| Some((char::from_u32(units(text, "\\x", 2).next()?)?, 4)))
        .or_else(|| code_point(text, "\\u{", '}', 16))
        .or_else(|| code_point(text, "&#x", ';', 16))
        .or_else(|| code_point(text, "&#X", ';', 16))
        .or_else(|| code_point(text, "&#", ';', 10))
        .or_else(|| entity(text))
}

/// One of HTML's named escapes, such as `&uuml;`.
fn entity(text: &str) -> Option<(char, usize)> {
    let name = text.strip_prefix('&')?.bytes().take(ENTITY_BYTES_MAX).take_while(u8::is_ascii_alphanumeric).count();
    let escape = text.get(..name + 2).filter(|escape| escape.ends_with(';'))?;
    let decoded = html_escape::decode_html_entities(escape);
    Some((decoded.chars().next().filter(|_| decoded != escape)?, escape.len()))
}

/// The numbers at the start of `text`, each written as `prefix` and so many hexadecimal digits.
fn units<'a>(mut text: &'a str, prefix: &'a str, digits: usize) -> impl Iterator<Item = u32> + 'a {
    std::iter::from_fn(move || {
        let (number, rest) = text.strip_prefix(prefix)?.split_at_checked(digits)?;
        text = rest;
        number.chars().try_fold(0, |sum, digit| Some(sum * 16 + digit.to_digit(16)?))
    })
}

fn utf16(text: &str) -> Option<(char, usize)> {
    let c = char::decode_utf16(units(text, "\\u", 4).map_while(|unit| u16::try_from(unit).ok())).next()?.ok()?;
    Some((c, 6 * c.len_utf16()))
}

fn utf8(text: &str, prefix: &str) -> Option<(char, usize)> {
    let bytes: Vec<u8> = units(text, prefix, 2).map_while(|unit| u8::try_from(unit).ok()).take(4).collect();
    let c = bytes.utf8_chunks().next()?.valid().chars().next()?;
    Some((c, (prefix.len() + 2) * c.len_utf8()))
}

fn code_point(text: &str, prefix: &str, end: char, radix: u32) -> Option<(char, usize)> {
    let rest = text.strip_prefix(prefix)?;
    let digits = rest.find(|c: char| !c.is_digit(radix)).filter(|at| rest[*at..].starts_with(end))?;
    Some((char::from_u32(u32::from_str_radix(&rest[..digits], radix).ok()?)?, prefix.len() + digits + 1))
}
