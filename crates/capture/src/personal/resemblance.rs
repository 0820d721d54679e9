//! Finds the texts that resemble a personal value, for a person to judge. It finds too much on purpose, so it never decides a
//! deletion.

use super::reading::Reading;

/// The characters that an excerpt has on each side of the resemblance.
const AROUND: usize = 24;
/// The most excerpts of one text.
const EXCERPTS_MAX: usize = 10;

/// The letters and digits of a value, which are found within any text: without case, accents and punctuation, and under escapes.
#[derive(Debug, Clone)]
pub(crate) struct Resemblance(String);

impl Resemblance {
    pub(crate) fn new(value: &str) -> Self {
        Self(Reading::literal(value).letters().text)
    }

    /// False for nearly every record, without the cost of parsing it and undoing escapes.
    pub(crate) fn may_be_in(&self, bytes: &[u8]) -> bool {
        let mut letters = String::with_capacity(bytes.len());
        for byte in bytes {
            match byte {
                b'\\' | b'%' | b'&' | 0x80.. => return true,
                b'a'..=b'z' | b'0'..=b'9' => letters.push(char::from(*byte)),
                b'A'..=b'Z' => letters.push(char::from(byte.to_ascii_lowercase())),
                _ => {}
            }
        }
        letters.contains(&self.0)
    }

    /// The places where the text resembles the value, each with the text around it.
    pub(crate) fn excerpts(&self, text: &str) -> Vec<String> {
        let mut excerpts = Vec::new();
        for reading in if self.may_be_in(text.as_bytes()) { Reading::all(text) } else { Vec::new() } {
            let letters = reading.letters();
            for (at, _) in letters.text.match_indices(&self.0).take(EXCERPTS_MAX) {
                let found = letters.source(at..at + self.0.len());
                let start = text[..found.start].char_indices().nth_back(AROUND - 1).map_or(0, |(at, _)| at);
                let end = text[found.end..].char_indices().nth(AROUND).map_or(text.len(), |(at, _)| found.end + at);
                let [before, after] = [start > 0, end < text.len()].map(|is_cut| if is_cut { "…" } else { "" });
                excerpts.push(format!("{before}{}{after}", &text[start..end]));
            }
        }
        excerpts
    }
}
