//! Parses one value of a declaration into the form that the JetStream API accepts.

use envelope::Timestamp;
use serde_json::{Map, Value};

/// How Go, and so the `nats` command line, writes a time that is not set.
const NO_TIME: &str = "0001-01-01T00:00:00Z";

/// The type of a field's value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    Text,
    Flag,
    /// A non-negative integer.
    Count,
    /// A non-negative integer, or -1 for no limit.
    Limit,
    /// Nanoseconds, or text such as `336h`.
    Duration,
    Time,
    Subject,
    Choice(&'static [&'static str]),
    /// An object of strings with arbitrary keys.
    Labels,
    List(&'static Shape),
    Object(&'static [(&'static str, Shape)]),
}

/// Parses the value of the field `name`; `null` if it is not set. An error message begins with the field's path.
pub(super) fn member(fields: &[(&str, Shape)], name: &str, value: &Value) -> Result<Value, String> {
    match fields.iter().find(|(known, _)| *known == name) {
        None => Err(format!("{name} is not a JetStream field{}", nearest(fields, name))),
        Some(_) if value.is_null() => Ok(Value::Null),
        Some((_, Shape::Time | Shape::Subject | Shape::Choice(_))) if value == "" || value == NO_TIME => {
            Ok(Value::Null)
        }
        Some((_, shape)) => shape.read(value).map_err(|rest| format!("{name}{rest}")),
    }
}

fn nearest(fields: &[(&str, Shape)], name: &str) -> String {
    let distances = fields.iter().map(|(known, _)| (strsim::levenshtein(known, &name.to_lowercase()), known));
    let nearest = distances.min().filter(|(edits, _)| *edits <= name.len() / 3);
    nearest.map(|(_, known)| format!("; did you mean {known}?")).unwrap_or_default()
}

impl Shape {
    fn read(self, value: &Value) -> Result<Value, String> {
        let read = match (self, value) {
            (Self::Text, Value::String(_)) | (Self::Flag, Value::Bool(_)) => Some(value.clone()),
            (Self::Count, _) => whole(value).filter(|number| *number >= 0).map(Value::from),
            (Self::Limit, _) => whole(value).filter(|number| *number >= -1).map(Value::from),
            (Self::Duration, _) => nanoseconds(value).map(Value::from),
            (Self::Time, Value::String(text)) => Timestamp::from_rfc3339(text).ok().map(|_| value.clone()),
            (Self::Subject, Value::String(text)) => is_subject(text).then(|| value.clone()),
            (Self::Choice(choices), Value::String(text)) => choices.contains(&text.as_str()).then(|| value.clone()),
            (Self::Labels, Value::Object(labels)) => labels.values().all(Value::is_string).then(|| value.clone()),
            (Self::List(shape), Value::Array(items)) => {
                let item = |(index, item)| shape.read(item).map_err(|rest| format!("[{index}]{rest}"));
                return items.iter().enumerate().map(item).collect();
            }
            (Self::Object(fields), Value::Object(members)) => {
                let mut read = Map::new();
                for (name, value) in members {
                    read.insert(name.clone(), member(fields, name, value).map_err(|why| format!(".{why}"))?);
                }
                Some(read.into())
            }
            _ => None,
        };
        read.ok_or_else(|| format!(" has to be {}", self.expected()))
    }

    fn expected(self) -> String {
        let words = match self {
            Self::Text => "a text",
            Self::Flag => "true or false",
            Self::Count => "a whole number from 0",
            Self::Limit => "a whole number, or -1 for no limit",
            Self::Duration => "a duration: nanoseconds, or a text such as \"30s\", \"1h30m\" or \"14d\"",
            Self::Time => "a time such as \"2026-01-31T09:30:00Z\"",
            Self::Subject => "a subject: tokens without spaces, joined by dots, with > at the end only",
            Self::Choice(choices) => return format!("one of {}", choices.join(", ")),
            Self::Labels => "an object of texts",
            Self::List(_) => "a list",
            Self::Object(_) => "an object",
        };
        words.to_owned()
    }
}

/// Parses an integer, also in the forms `64.0` and `1.2096e+15`, which tools with a single number type write.
fn whole(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| format!("{:.0}", value.as_f64().filter(|number| number.fract() == 0.0)?).parse().ok())
}

fn nanoseconds(value: &Value) -> Option<i64> {
    match value.as_str() {
        Some(text) => humantime::parse_duration(text).ok()?.as_nanos().try_into().ok(),
        // Accept -1 for no limit, as in other fields. The server accepts only 0 for that here.
        None => whole(value).filter(|number| *number >= -1).map(|number| number.max(0)),
    }
}

fn is_subject(text: &str) -> bool {
    let is_token = |token: &str| !token.is_empty() && !token.contains(char::is_whitespace);
    text.split('.').all(is_token) && text.split('.').rev().skip(1).all(|token| token != ">")
}
