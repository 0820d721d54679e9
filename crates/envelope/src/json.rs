//! JSON with its numbers as they were written.
//!
//! `serde_json::Value` rounds a number to a double, and sorts and merges fields. Tools that show, compare or pass on a user's
//! value hold it as a [`Json`] instead.

use std::fmt;

use serde::de::{Error as _, MapAccess, Visitor};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

/// The nesting that `serde_json` accepts. It sets no limit for raw values, and the tree is built by recursion.
const NESTING_MAX: usize = 128;

/// A JSON value that loses only white space and the escapes of its strings. Only `serde_json` can read and write it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Json {
    /// `null`.
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number's literal.
    Number(String),
    /// A string.
    String(String),
    /// An array.
    Array(Vec<Json>),
    /// The fields of an object in their order, repeated ones included.
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Reads JSON text.
    ///
    /// # Errors
    /// When it is not JSON.
    pub fn parse(text: &[u8]) -> serde_json::Result<Self> {
        Self::from_raw(serde_json::from_slice(text)?, 0)
    }

    /// The JSON that `value` serialises to.
    ///
    /// # Errors
    /// When it cannot be serialised.
    pub fn of(value: &impl Serialize) -> serde_json::Result<Self> {
        Self::parse(&serde_json::to_vec(value)?)
    }

    fn from_raw(raw: &RawValue, depth: usize) -> serde_json::Result<Self> {
        if depth > NESTING_MAX {
            return Err(serde::de::Error::custom(format!("nesting deeper than {NESTING_MAX}")));
        }
        let text = raw.get();
        let inner = |raw: &RawValue| Self::from_raw(raw, depth + 1);
        Ok(match text.as_bytes() {
            [b'{', ..] => {
                let fields = (&mut serde_json::Deserializer::from_str(text)).deserialize_map(RawFields)?;
                let fields = fields.into_iter().map(|(name, value)| inner(value).map(|value| (name, value)));
                Self::Object(fields.collect::<Result<_, _>>()?)
            }
            [b'[', ..] => {
                let items: Vec<&RawValue> = serde_json::from_str(text)?;
                Self::Array(items.into_iter().map(inner).collect::<Result<_, _>>()?)
            }
            [b'"', ..] => Self::String(serde_json::from_str(text)?),
            b"null" => Self::Null,
            b"true" | b"false" => Self::Bool(text == "true"),
            _ => Self::Number(text.to_owned()),
        })
    }

    /// The fields of an object; none for any other value.
    pub fn fields(&self) -> &[(String, Self)] {
        if let Self::Object(fields) = self { fields } else { &[] }
    }

    /// The value of a field; of a repeated field, the last.
    pub fn get(&self, name: &str) -> Option<&Self> {
        self.fields().iter().rev().find(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// Like [`Json::get`], but returns a mutable reference.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Self> {
        let Self::Object(fields) = self else { return None };
        fields.iter_mut().rev().find(|(known, _)| known == name).map(|(_, value)| value)
    }

    /// The text of a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// The value of a number that is written as an integer and fits.
    pub fn as_i64(&self) -> Option<i64> {
        if let Self::Number(literal) = self { literal.parse().ok() } else { None }
    }
}

/// Whether two number literals have exactly the same value, as `1.50` and `15e-1` do.
pub fn same_number(one: &str, other: &str) -> bool {
    one == other || decimal(one).is_some_and(|value| Some(value) == decimal(other))
}

/// The sign, the significant digits and their power of ten. None when the power overflows.
fn decimal(literal: &str) -> Option<(bool, String, i64)> {
    let (mantissa, exponent) = literal.split_once(['e', 'E']).unwrap_or((literal, "0"));
    let mantissa = mantissa.trim_start_matches('-');
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let trimmed = digits.trim_end_matches('0');
    if trimmed.is_empty() {
        return Some((false, String::new(), 0));
    }
    let shift = i64::try_from(whole.len()).ok()? - i64::try_from(trimmed.len()).ok()?;
    let power = exponent.parse::<i64>().ok()?.checked_add(shift)?;
    Some((literal.starts_with('-'), trimmed.trim_start_matches('0').to_owned(), power))
}

/// Reads the fields of an object without parsing their values.
struct RawFields;

impl<'de> Visitor<'de> for RawFields {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_raw(&Box::<RawValue>::deserialize(deserializer)?, 0).map_err(D::Error::custom)
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Number(literal) => {
                serde_json::from_str::<&RawValue>(literal).map_err(S::Error::custom)?.serialize(serializer)
            }
            Self::String(text) => serializer.serialize_str(text),
            Self::Array(items) => serializer.collect_seq(items),
            Self::Object(fields) => serializer.collect_map(fields.iter().map(|(name, value)| (name, value))),
        }
    }
}

/// JSON text on one line, or indented with `{:#}`.
impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = if f.alternate() { serde_json::to_string_pretty(self) } else { serde_json::to_string(self) };
        f.write_str(&text.map_err(|_| fmt::Error)?)
    }
}

impl From<&Value> for Json {
    fn from(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => Self::Number(number.to_string()),
            Value::String(text) => Self::String(text.clone()),
            Value::Array(items) => Self::Array(items.iter().map(Self::from).collect()),
            Value::Object(fields) => {
                Self::Object(fields.iter().map(|(name, value)| (name.clone(), Self::from(value))).collect())
            }
        }
    }
}

#[cfg(test)]
mod tests;
