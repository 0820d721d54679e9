//! Escapes untrusted text, so that neither a terminal nor a reader takes it for layout.

use std::fmt::{self, Display, Write};

/// Displays untrusted text on one line. Line breaks, tabs, control characters and changes of writing direction are
/// escaped, as `\n` or `\u{202e}`. Width and alignment apply to the escaped text.
#[derive(Debug, Clone, Copy)]
pub struct Escaped<T>(pub T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&escaped(&self.0.to_string(), needs_escape))
    }
}

/// Escapes a multi-line report, but preserves its line breaks and tabs.
pub fn harmless(text: &str) -> String {
    escaped(text, |c| needs_escape(c) && !matches!(c, '\n' | '\t'))
}

/// The same JSON value, with escapes for the control characters that JSON allows in a string and a terminal would interpret.
pub fn harmless_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for c in json.chars() {
        if c > '~' && needs_escape(c) {
            // Writing to a string does not fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

fn escaped(text: &str, should_escape: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if should_escape(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Control characters, the separators of lines and paragraphs, and Unicode's `Bidi_Control`.
fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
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
