//! Searches for one personal value as a whole. Masking may take a part of a longer value for it, but erasing must not:
//! `customer-12` and `customer-123` are two people.

use std::ops::RangeInclusive;

use uuid::Uuid;

use super::reading::{Reading, folded};

/// A shorter value would be found by chance, in amounts and in parts of ids.
const BYTES: RangeInclusive<usize> = 6..=1_024;

/// A value that is found in any case, with or without accents, and under escapes. A UUID is also found without hyphens.
#[derive(Debug, Clone)]
pub struct Needle {
    spellings: Vec<String>,
    /// The longest run of letters and digits, which every spelling has.
    core: String,
}

/// A value that cannot be searched for. The message does not repeat it.
#[derive(Debug, thiserror::Error)]
#[error("the value must be one line of 6 to 1024 bytes; erase the flows of a shorter one with --flow")]
pub struct BadValue;

impl Needle {
    /// Prepares the search for `value`, without the white space around it.
    ///
    /// # Errors
    /// When it is too short, too long, or has several lines.
    pub fn new(value: &str) -> Result<Self, BadValue> {
        let value = Some(value.trim()).filter(|it| BYTES.contains(&it.len()) && !it.contains(char::is_control));
        let value = value.map(folded).filter(|it| it.len() >= *BYTES.start()).ok_or(BadValue)?;
        let spellings = Uuid::try_parse(&value).map_or(vec![value], |id| vec![id.to_string(), id.simple().to_string()]);
        let core = spellings[0].split(|c: char| !c.is_alphanumeric()).max_by_key(|run| run.len());
        Ok(Self { core: core.unwrap_or_default().to_owned(), spellings })
    }

    /// Whether these bytes, which need not be valid UTF-8, hold the value.
    pub fn is_in(&self, bytes: &[u8]) -> bool {
        let text = String::from_utf8_lossy(bytes);
        // Nearly every record ends here, without the cost of undoing escapes.
        if text.is_ascii() && !text.contains(['\\', '%', '&']) && !text.to_ascii_lowercase().contains(&self.core) {
            return false;
        }
        Reading::all(&text).iter().any(|reading| {
            let text = reading.folded().text;
            self.spellings.iter().any(|value| {
                text.match_indices(value.as_str()).any(|(at, _)| {
                    let is_address = value.contains('@');
                    !continues(value.chars().next(), text[..at].chars().rev(), is_address)
                        && !continues(value.chars().next_back(), text[at + value.len()..].chars(), is_address)
                })
            })
        })
    }
}

/// Whether the characters `beyond` a value's `edge` make it part of a longer word, number or mail address.
fn continues(edge: Option<char>, mut beyond: impl Iterator<Item = char>, is_address: bool) -> bool {
    // Scripts without case mostly have no spaces either, so a word may end anywhere in them.
    let is_word = |c: Option<char>| c.is_some_and(|c| c.is_lowercase() || c.is_numeric());
    let next = beyond.next();
    is_word(edge) && (is_word(next) || is_address && matches!(next, Some('.' | '-' | '_')) && is_word(beyond.next()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_in_every_spelling_but_not_within_a_longer_one() {
        for (value, text, is_found) in [
            ("ann@x.org", r#"{"to":"Ann@X.org"}"#, true),
            ("ann@x.org", "no mailbox ann@x.org. Try later", true),
            ("ann@x.org", "?to=ann%40x.org&cc=", true),
            ("ann@x.org", "joann@x.org jo.ann@x.org ann@x.org.uk", false),
            ("customer-12", "account-customer-12", true),
            ("customer-12", "customer-123", false),
            ("Jürgen O'Neil", r#"error: "\nJ\u00fcrgen O''Neil""#, true),
            ("Иванов", "Иванова", false),
            ("山田太郎", "山田太郎様", true),
            ("01998F10-77A2-7D35-8B44-0E5C1A2F9B08", "/01998f1077a27d358b440e5c1a2f9b08", true),
        ] {
            assert_eq!(Needle::new(value).unwrap().is_in(text.as_bytes()), is_found, "{value} in {text}");
        }
    }

    #[test]
    fn a_quoted_value_is_found_among_any_bytes() {
        let mut random = fastrand::Rng::with_seed(43);
        for _ in 0..500 {
            let value: String = (0..random.usize(6..20)).map(|_| random.alphanumeric()).collect();
            let mut noise = || Vec::from_iter((0..random.usize(..40)).map(|_| random.u8(..)));
            let (before, after, needle) = (noise(), noise(), Needle::new(&value).unwrap());
            assert!(needle.is_in(&[&before, format!("\"{value}\"").as_bytes(), &after].concat()), "{value}");
            assert!(!needle.is_in(&[&before, format!("\"{value}7\"").as_bytes(), &after].concat()), "{value}");
        }
    }

    #[test]
    fn a_value_that_would_match_by_chance_or_never_is_refused() {
        for value in ["", "  1234  ", "++++++", "ann@x.org\nbob@x.org", &"x".repeat(1_025)] {
            assert!(Needle::new(value).is_err(), "{value:?}");
        }
    }
}
