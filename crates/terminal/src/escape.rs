//! Escapes untrusted text, so that neither a terminal nor a reader takes it for layout.

use std::fmt::{self, Display, Write};

/// Displays untrusted text on one line. Line breaks, tabs, control characters and changes of writing direction are
/// escaped, as `\n` or `\u{202e}`. Width and alignment apply to the escaped text.
#[derive(Debug, Clone, Copy)]
pub struct Escaped<T>(pub T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&spelled(&self.0.to_string(), is_obeyed))
    }
}

/// A whole report, which keeps the line ends and tabs that lay it out.
pub fn harmless(text: &str) -> String {
    spelled(text, |letter| is_obeyed(letter) && !matches!(letter, '\n' | '\t'))
}

/// The same JSON value, with escapes for what JSON allows in a string and a terminal obeys.
pub fn harmless_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for letter in json.chars() {
        if letter > '~' && is_obeyed(letter) {
            // Writing to a string does not fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(letter));
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

fn spelled(text: &str, is_spelled: impl Fn(char) -> bool) -> String {
    let mut spelled = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_spelled(letter) {
            spelled.extend(letter.escape_default());
        } else {
            spelled.push(letter);
        }
    }
    spelled
}

/// Control characters, the separators of lines and paragraphs, and Unicode's `Bidi_Control`.
fn is_obeyed(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_outside_stays_in_its_line_and_its_direction() {
        let forged = "no\r\n  paid\t\u{202e}diap\u{2028}\u{85}";
        assert_eq!(Escaped(forged).to_string(), r"no\r\n  paid\t\u{202e}diap\u{2028}\u{85}");
        assert_eq!(harmless("one\n\ttwo\u{2067}"), "one\n\ttwo\\u{2067}");
        assert_eq!(format!("{:<6}|", Escaped("a\nb")), r"a\nb  |");
    }

    #[test]
    fn ordinary_text_of_any_script_is_left_alone() {
        let text = "für 5 € \"שלום\" می\u{200c}خواهم 👩\u{200d}🔧 C:\\new";
        assert_eq!(Escaped(text).to_string(), text);
    }

    #[test]
    fn json_keeps_its_value() {
        let text = "a\u{202e}\u{9b}\u{7f}\né";
        let json = harmless_json(&serde_json::to_string(text).unwrap());
        assert_eq!(json, r#""a\u202e\u009b\u007f\né""#);
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
