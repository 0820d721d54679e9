//! Turns JSON into texts that are equal for two interleavings unless they differ in substance. No I/O.
//!
//! Times from the clock, generated ids and the order of an array's items differ between two sound interleavings, so they are left out.

use std::collections::HashSet;

use cli_base::clock;
use envelope::json::Json;
use sandbox::rows::{Row, plain_number};
use time::Date;

use super::times::{self, AHEAD, FROM_CLOCK, date_of};

const ID: &str = "<id>";
/// The length of the shortest word that counts as a generated id. UUIDs, ULIDs, CUIDs and the ids of most providers are longer.
const ID_LENGTH_MIN: usize = 16;

/// Knows the ids and dates that a flow was given, by its requests or by the rows at its start. All others are generated.
#[derive(Debug, Default)]
pub(crate) struct Values {
    given: HashSet<String>,
    dates: HashSet<Date>,
}

impl Values {
    pub(crate) fn add_given(&mut self, text: &str) {
        self.given.extend(text.split(is_separator).filter(|word| looks_like_id(word)).map(str::to_owned));
        self.dates.extend(text.split(is_separator).filter_map(date_of));
    }

    /// Whether two values may differ only because a handler has counted some days from the clock.
    pub(crate) fn may_follow_clock(&self, values: &[String; 2]) -> bool {
        let is_computed =
            |value: &String| date_of(value.trim_matches('"')).is_some_and(|date| !self.dates.contains(&date));
        values.iter().any(|value| value.starts_with(AHEAD))
            || values.iter().any(is_computed) && values.iter().any(|value| value == "null")
    }

    pub(crate) fn row(&self, json: &Json) -> Row {
        let mut row = Row::new();
        json.fields().iter().for_each(|(column, value)| self.flatten(column.clone(), value, &mut row));
        row
    }

    /// Leaves out nulls, so that a null equals a field that is absent.
    fn flatten(&self, path: String, json: &Json, row: &mut Row) {
        for (name, value) in json.fields() {
            self.flatten(format!("{path}.{}", self.without_ids(name)), value, row);
        }
        if !matches!(json, Json::Object(_) | Json::Null) {
            row.insert(path, self.text(json));
        }
    }

    pub(crate) fn text(&self, json: &Json) -> String {
        let now = clock::now().as_offset();
        match json {
            Json::String(text) => {
                times::mask(text, now).unwrap_or_else(|| Json::String(self.without_ids(text)).to_string())
            }
            Json::Number(number) if times::is_epoch_time(number, now) => FROM_CLOCK.to_owned(),
            Json::Number(number) => plain_number(number).to_owned(),
            Json::Array(items) => format!("[{}]", sorted(items.iter().map(|item| self.text(item)))),
            Json::Object(fields) => {
                let field = |(name, value): &(String, Json)| format!("{}:{}", self.without_ids(name), self.text(value));
                format!("{{{}}}", sorted(fields.iter().map(field)))
            }
            Json::Null | Json::Bool(_) => json.to_string(),
        }
    }

    pub(crate) fn without_ids(&self, text: &str) -> String {
        let mut result = String::new();
        for piece in text.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            result += if looks_like_id(word) && !self.given.contains(word) { ID } else { word };
            result += &piece[word.len()..];
        }
        result
    }
}

/// Whether a text of [`Values::text`] has a generated id.
pub(crate) fn has_generated_id(text: &str) -> bool {
    text.contains(ID)
}

fn sorted(texts: impl Iterator<Item = String>) -> String {
    let mut texts = Vec::from_iter(texts);
    texts.sort();
    texts.join(",")
}

fn is_separator(character: char) -> bool {
    !character.is_ascii_alphanumeric() && character != '-' && character != '_'
}

/// A long word with a digit. One made of plain words, such as `waiting_for_step_2`, is a name.
fn looks_like_id(word: &str) -> bool {
    let has_long_code = |part: &str| part.len() >= 8 && part.contains(|it: char| it.is_ascii_digit());
    word.len() >= ID_LENGTH_MIN && word.split(['-', '_']).any(has_long_code)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIVEN: &str = "0197b7a0-0000-7000-8000-000000000001";

    fn row(text: &str) -> Row {
        let mut values = Values::default();
        values.add_given(&format!(r#"{{"order": "{GIVEN}"}}"#));
        values.row(&Json::parse(text.as_bytes()).unwrap())
    }

    #[test]
    fn times_generated_ids_and_the_order_of_items_make_no_difference() {
        let now = clock::now().unix_millis();
        for (one, other) in [
            (r#""2026-01-02T03:04:05Z""#.to_owned(), r#""2026-01-03T03:04:06Z""#.to_owned()),
            (now.to_string(), (now + 7).to_string()),
            (r#""ch_3NkX9d2eZvKYlo2C/ada""#.to_owned(), r#""0197b7a0-0000-7000-8000-000000000002/ada""#.to_owned()),
            (r#"[{"n": 1}, {"n": 2}]"#.to_owned(), r#"[{"n": 2}, {"n": 1}]"#.to_owned()),
            ("1.50".to_owned(), "1.5".to_owned()),
        ] {
            assert_eq!(row(&format!(r#"{{"c": {{"d": {one}}}}}"#)), row(&format!(r#"{{"c": {{"d": {other}}}}}"#)));
        }
    }

    #[test]
    fn amounts_dates_names_and_given_ids_do() {
        for (one, other) in [
            ("1999".to_owned(), "1899".to_owned()),
            (r#""2001-02-03""#.to_owned(), r#""2001-02-04""#.to_owned()),
            ("10".to_owned(), "1".to_owned()),
            ("0".to_owned(), "null".to_owned()),
            (r#""waiting_for_step_1""#.to_owned(), r#""waiting_for_step_2""#.to_owned()),
            (format!("{GIVEN:?}"), r#""0197b7a0-0000-7000-8000-000000000002""#.to_owned()),
        ] {
            assert_ne!(row(&format!(r#"{{"c": {one}}}"#)), row(&format!(r#"{{"c": {other}}}"#)));
        }
    }

    #[test]
    fn a_text_without_ids_stays_as_it_is() {
        let mut random = fastrand::Rng::with_seed(3);
        for _ in 0..500 {
            let text =
                String::from_iter((0..random.usize(..40)).map(|_| ['a', 'é', ' ', '/', '-', '€'][random.usize(..6)]));
            assert_eq!(Values::default().without_ids(&text), text);
        }
    }
}
