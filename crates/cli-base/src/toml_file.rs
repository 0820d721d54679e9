//! Parses the TOML files that users write, and names the line of each mistake.

use std::fmt;
use std::ops::Range;

use envelope::text;
use serde::de::DeserializeOwned;

use crate::names;

/// An error in a TOML file, with its line number.
#[derive(Debug, PartialEq, Eq)]
pub struct Mistake {
    line: usize,
    problem: String,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.line, self.problem)
    }
}

/// The byte range of an error, and its message.
pub type Located = (Range<usize>, String);

/// Decodes and deserializes a file, and passes it to `check` with its text.
pub fn parse<F: DeserializeOwned, T>(
    bytes: &[u8],
    check: impl FnOnce(F, &str) -> Result<T, Located>,
) -> Result<T, Mistake> {
    let text = text::decode(bytes).map_err(|error| Mistake { line: error.line, problem: error.to_string() })?;
    // TOML does not take a carriage return alone as the end of a line.
    let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };
    let file = match text.find('\0') {
        // UTF-16 without a byte order mark has many, and the parser would call the first a mistake in the syntax.
        Some(zero) => Err((zero..zero, "the text has a zero byte: save the file as UTF-8".to_owned())),
        None => toml::from_str(&text).map_err(|error| (error.span().unwrap_or_default(), explained(error.message()))),
    };
    file.and_then(|file| check(file, &text)).map_err(|(span, problem)| {
        let line = 1 + text.bytes().take(span.start).filter(|byte| *byte == b'\n').count();
        Mistake { line, problem }
    })
}

/// Rewrites a message of serde in the words of TOML.
fn explained(message: &str) -> String {
    names::unknown_key(message)
        .unwrap_or_else(|| message.trim_end().replace("missing field", "missing key").replace('\n', ": "))
}
