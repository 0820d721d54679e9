//! Converts the body of a demo request to JSON, preserving numbers and dates as written.
//!
//! `toml` reads a decimal as a double, and gives a date to serde as a table. Only the document's spans have their text.

use std::ops::Range;

use envelope::json::Json;
use toml_edit::{Document, Item, Value};

/// The body of each request, in their order.
///
/// # Errors
/// The byte range of a value that JSON cannot represent, and the error message.
pub(crate) fn all(text: &str) -> Result<Vec<Option<Json>>, (Range<usize>, String)> {
    let document = Document::parse(text).map_err(|error| (error.span().unwrap_or_default(), error.to_string()))?;
    let requests = document.get("demo").and_then(|demo| demo.get("requests"));
    let bodies = requests.into_iter().flat_map(items).map(|request| request.get("body"));
    bodies.map(|body| body.map(|body| json(body, text)).transpose()).collect()
}

/// The items of an array of values or of tables.
pub(crate) fn items(array: &Item) -> impl Iterator<Item = &Item> {
    (0_usize..).map_while(|index| array.get(index))
}

fn json(item: &Item, text: &str) -> Result<Json, (Range<usize>, String)> {
    if let Some(table) = item.as_table_like() {
        let fields = table.iter().map(|(name, value)| json(value, text).map(|value| (name.to_owned(), value)));
        return fields.collect::<Result<_, _>>().map(Json::Object);
    }
    let span = item.span().unwrap_or_default();
    let typed = text.get(span.clone()).unwrap_or_default();
    Ok(match item.as_value() {
        Some(Value::String(string)) => Json::String(string.value().clone()),
        Some(Value::Boolean(boolean)) => Json::Bool(*boolean.value()),
        Some(Value::Integer(integer)) => Json::Number(integer.value().to_string()),
        Some(Value::Float(float)) if !float.value().is_finite() => {
            return Err((span, format!("JSON has no number `{typed}`: write it as a string")));
        }
        Some(Value::Float(_)) => Json::Number(typed.trim_start_matches('+').replace('_', "")),
        // TOML allows a space before the time, and parsers of RFC 3339 mostly do not.
        Some(Value::Datetime(_)) => Json::String(typed.replace(' ', "T")),
        _ => Json::Array(items(item).map(|item| json(item, text)).collect::<Result<_, _>>()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_preserves_numbers_and_dates_as_written() {
        let text = r#"
            [[demo.requests]]
            body = { rate = 1.123456789012345678, price = +1_000.50, tiny = [1e-3, -0.0], mask = 0xff, day = 2026-01-31 }
            [[demo.requests]]
            [[demo.requests]]
            body.trip.at = 2026-01-31 09:30:00.500+01:00
            [[demo.requests.body.legs]]
            time = 09:30:00
            open = true
            note = 'a "b"'
        "#;
        let bodies: Vec<String> =
            all(text).unwrap().into_iter().map(|body| body.unwrap_or_default().to_string()).collect();
        let expected = [
            r#"{"rate":1.123456789012345678,"price":1000.50,"tiny":[1e-3,-0.0],"mask":255,"day":"2026-01-31"}"#,
            "null",
            r#"{"trip":{"at":"2026-01-31T09:30:00.500+01:00"},"legs":[{"time":"09:30:00","open":true,"note":"a \"b\""}]}"#,
        ];
        assert_eq!(bodies, expected);
    }

    #[test]
    fn a_non_finite_number_is_refused_with_its_position() {
        let problem = "JSON has no number `-inf`: write it as a string".to_owned();
        assert_eq!(all("demo.requests = [{ body.a = -inf }]"), Err((28..32, problem)));
    }
}
