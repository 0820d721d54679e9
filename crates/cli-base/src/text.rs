//! Decodes text files as editors and shells save them, and finds the characters that only look like JSON or TOML syntax.

use std::borrow::Cow;

/// The message for a file that [`decode`] refuses.
pub const NOT_UTF_8: &str = "the text is not UTF-8: save the file as UTF-8";

/// Converts text to UTF-8 without a byte order mark. Invalid input is returned unchanged, for the parser to reject.
pub fn plain(bytes: &[u8]) -> Cow<'_, [u8]> {
    envelope::text::without_mark(bytes).unwrap_or(Cow::Borrowed(bytes))
}

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark. The error is the first line that is neither.
pub fn decode(bytes: &[u8]) -> Result<String, usize> {
    let bytes = plain(bytes);
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    // UTF-32, and UTF-16 without a mark, pass as UTF-8 with NUL characters.
    let text = valid.split('\0').next().unwrap_or_default();
    if text.len() == bytes.len() { Ok(text.to_owned()) } else { Err(1 + text.matches('\n').count()) }
}

/// Describes the lookalike character that breaks a line of JSON or TOML, if there is one. Lines count from 1. Such
/// characters come with text that is copied from web pages and documents; in a string or a comment they are valid.
pub fn lookalike(text: &str, line: usize) -> Option<String> {
    let line = text.lines().nth(line.checked_sub(1)?)?;
    let (mut open_quote, mut is_escaped, mut curly_quote) = (None, false, None);
    for (column, letter) in (1..).zip(line.chars()) {
        let problem = describe(letter)
            .map(|(name, remedy)| format!("column {column} has {name} (U+{:04X}): {remedy}", u32::from(letter)));
        match open_quote {
            None if problem.is_some() => return problem,
            None if letter == '#' => break,
            None => open_quote = matches!(letter, '"' | '\'').then_some(letter),
            Some(quote) if letter == quote && !is_escaped => open_quote = None,
            Some(_) if is_curly_quote(letter) => curly_quote = curly_quote.or(problem),
            Some(_) => {}
        }
        is_escaped = open_quote == Some('"') && letter == '\\' && !is_escaped;
    }
    // If a string is still open, a curly quote was meant to close one.
    open_quote.and(curly_quote)
}

/// A lookalike's name and remedy.
fn describe(letter: char) -> Option<(&'static str, &'static str)> {
    Some(match letter {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "replace it with a plain space"),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}' => {
            ("an invisible character", "delete it")
        }
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "replace it with -"),
        '\u{ff01}'..='\u{ff5e}' => ("a full-width character", "replace it with the ASCII one"),
        '`' => ("a backtick", "delete the Markdown around the text"),
        _ if is_curly_quote(letter) => ("a curly quote", "replace it with \""),
        _ if letter.is_whitespace() && !letter.is_ascii() => ("a typographic space", "replace it with a plain space"),
        _ => return None,
    })
}

fn is_curly_quote(letter: char) -> bool {
    matches!(letter, '\u{2018}'..='\u{201f}' | '«' | '»')
}
