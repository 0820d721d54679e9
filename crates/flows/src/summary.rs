//! Summarises the body of any event in a few words.

use std::collections::{BTreeMap, BTreeSet};

use envelope::json::Json;
use serde_json::Value;
use uuid::Uuid;

/// Fields that are shown without their names, because their values are self-explanatory.
const UNNAMED: [&str; 3] = ["amount", "reason", "total"];
/// Characters of one value, and of a whole summary.
const VALUE_MAX: usize = 40;
const SUMMARY_MAX: usize = 120;

/// The fields of a body, each with its name, without ids and empty values.
pub fn phrase(data: &Value) -> String {
    summary(data, "", &BTreeSet::new())
}

/// The same without the event's key, which stands beside it, and without personal fields.
pub fn summary(data: &Value, key: &str, personal_fields: &BTreeSet<String>) -> String {
    of_json(&Json::from(data), key, personal_fields)
}

/// Like [`summary`], with the numbers as they were published.
pub fn of_json(data: &Json, key: &str, personal_fields: &BTreeSet<String>) -> String {
    shortened(&Summary { key, personal_fields }.fields(data).join(", "), SUMMARY_MAX)
}

struct Summary<'a> {
    key: &'a str,
    personal_fields: &'a BTreeSet<String>,
}

impl Summary<'_> {
    fn fields(&self, object: &Json) -> Vec<String> {
        let sorted: BTreeMap<&String, &Json> = object.fields().iter().map(|(name, value)| (name, value)).collect();
        let shown = sorted.into_iter().filter(|(name, _)| !self.personal_fields.contains(*name));
        let shown = shown.filter(|(_, value)| value.as_str() != Some(self.key));
        shown.filter_map(|(name, value)| self.field(name, value)).collect()
    }

    fn field(&self, name: &str, value: &Json) -> Option<String> {
        if let Json::Array(items) = value
            && let Some(items) = items.iter().map(|item| self.counted(item)).collect::<Option<Vec<_>>>()
            && !items.is_empty()
        {
            return Some(items.join(", "));
        }
        let text = self.value(value)?;
        Some(if UNNAMED.contains(&name) && !matches!(value, Json::Number(_)) { text } else { format!("{name} {text}") })
    }

    /// An item that names one thing and counts it: `2 x mug`, or `0 of 2 mug` when there are too few.
    fn counted(&self, item: &Json) -> Option<String> {
        let shown = || item.fields().iter().filter(|(name, _)| !self.personal_fields.contains(name));
        let number = |wanted: &str| shown().find(|(name, _)| name == wanted)?.1.as_i64();
        let mut texts = shown().filter_map(|(_, value)| value.as_str());
        let thing = texts.next().filter(|_| texts.next().is_none())?;
        if let Some(quantity) = number("quantity") {
            return Some(format!("{quantity} x {thing}"));
        }
        let requested = number("requested")?;
        let available = number("available").or_else(|| requested.checked_sub(number("missing")?))?;
        Some(format!("{available} of {requested} {thing}"))
    }

    fn value(&self, value: &Json) -> Option<String> {
        let listed =
            |parts: Vec<String>, open, close| (!parts.is_empty()).then(|| format!("{open}{}{close}", parts.join(", ")));
        match value {
            Json::Null => None,
            Json::String(text) if text.is_empty() || Uuid::try_parse(text).is_ok() => None,
            Json::String(text) => Some(shortened(text, VALUE_MAX)),
            Json::Bool(_) | Json::Number(_) => Some(value.to_string()),
            Json::Array(items) => listed(items.iter().filter_map(|item| self.value(item)).collect(), '[', ']'),
            Json::Object(_) => amount(value).or_else(|| listed(self.fields(value), '(', ')')),
        }
    }
}

/// An error with `#` for each word that has a digit, so that errors which differ only in ids and numbers are equal.
pub fn signature(error: &str) -> String {
    let words = error.split_whitespace();
    words.map(|word| if word.contains(|c: char| c.is_ascii_digit()) { "#" } else { word }).collect::<Vec<_>>().join(" ")
}

fn shortened(text: &str, most: usize) -> String {
    text.char_indices().nth(most).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// `{"minor": 1999, "currency": "EUR", "scale": 2}` as `19.99 EUR`. Digits are moved, nothing is computed in floats.
pub fn money(value: &Value) -> Option<String> {
    amount(&Json::from(value))
}

fn amount(value: &Json) -> Option<String> {
    let minor = value.get("minor")?.as_i64()?;
    let currency = value.get("currency")?.as_str()?;
    // The body is untrusted, and the scale becomes a padding width, so it is bounded to a `u8`.
    let scale = usize::from(u8::try_from(value.get("scale")?.as_i64()?).ok()?);
    let digits = format!("{:0>width$}", minor.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let sign = if minor < 0 { "-" } else { "" };
    let point = if scale == 0 { "" } else { "." };
    Some(format!("{sign}{whole}{point}{fraction} {currency}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn money_moves_the_point_by_its_scale() {
        let of = |minor: i64, currency: &str, scale: u64| {
            money(&json!({ "minor": minor, "currency": currency, "scale": scale })).unwrap()
        };
        assert_eq!(of(1999, "EUR", 2), "19.99 EUR");
        assert_eq!(of(5, "EUR", 2), "0.05 EUR");
        assert_eq!(of(-1999, "EUR", 2), "-19.99 EUR");
        assert_eq!(of(1999, "JPY", 0), "1999 JPY");
        assert_eq!(of(1, "KWD", 3), "0.001 KWD");
        assert_eq!(money(&json!(1999)), None);
    }

    #[test]
    fn a_summary_shows_quantities_amounts_and_reasons() {
        let created = json!({
            "order_id": Uuid::max(), "total": { "minor": 3998, "currency": "EUR", "scale": 2 },
            "lines": [{ "sku": "mug", "quantity": 2 }]
        });
        assert_eq!(phrase(&created), "2 x mug, 39.98 EUR");
        let failed = json!({
            "reason": "out_of_stock", "shortages": [{ "sku": "mug", "requested": 2, "available": 0 }]
        });
        assert_eq!(phrase(&failed), "out_of_stock, 0 of 2 mug");
        let failed = json!({ "shortages": [{ "sku": "mug", "requested": 5, "missing": 3 }] });
        assert_eq!(phrase(&failed), "2 of 5 mug");
        assert_eq!(phrase(&json!({ "order_id": Uuid::max() })), "");
        assert_eq!(phrase(&Value::Null), "");
    }

    #[test]
    fn any_body_is_summarised_without_its_key_its_ids_and_its_personal_fields() {
        let booked = json!({
            "code": "BK-1", "ticket_id": Uuid::max(), "fare": { "minor": 12000, "currency": "CHF", "scale": 2 },
            "legs": [{ "from": "ZRH", "to": "LIS" }], "seats": 2, "refundable": false, "notes": [], "total": 3,
            "traveller": { "email": "kim@example.org", "tier": "gold" }
        });
        let expected =
            "fare 120.00 CHF, legs [(from ZRH, to LIS)], refundable false, seats 2, total 3, traveller (tier gold)";
        assert_eq!(summary(&booked, "BK-1", &["email".to_owned()].into()), expected);
        assert_eq!(phrase(&json!({ "lines": ["one", "two"] })), "lines [one, two]");
        assert_eq!(phrase(&json!({ "note": "ü".repeat(41) })), format!("note {}…", "ü".repeat(40)));
    }
}
