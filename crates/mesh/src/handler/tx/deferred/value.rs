//! Writes a value as text that PostgreSQL reads as exactly the value that binding gives. No I/O.
//!
//! The input is the binary form that sqlx would send, so any Rust type works that is encoded as one of these PostgreSQL types.
//! For every other value there is no text, and its statement is bound as usual.

use bytes::Buf;
use sqlx::postgres::PgArgumentBuffer;
use sqlx::{Encode, Postgres, Type};
use time::macros::utc_datetime;
use time::{Duration, UtcDateTime};
use uuid::Uuid;

/// Converts a binary value to its text form, unless it is malformed or has no exact one.
type ToText = fn(&[u8]) -> Option<String>;

/// A built-in type, and the type of its arrays.
struct Known {
    oids: [u32; 2],
    names: [&'static str; 2],
    to_text: ToText,
}

macro_rules! known {
    ($name:literal, $oid:literal, $array_oid:literal, $to_text:expr) => {
        Known {
            oids: [$oid, $array_oid],
            names: [concat!("pg_catalog.", $name), concat!("pg_catalog.", $name, "[]")],
            to_text: $to_text,
        }
    };
}

/// The ids of built-in types never change.
const KNOWN: [Known; 14] = [
    known!("bool", 16, 1000, |bytes| Some((u8::from_be_bytes(bytes.try_into().ok()?) != 0).to_string())),
    known!("bytea", 17, 1001, hex),
    known!("int2", 21, 1005, |bytes| Some(i16::from_be_bytes(bytes.try_into().ok()?).to_string())),
    known!("int4", 23, 1007, |bytes| Some(i32::from_be_bytes(bytes.try_into().ok()?).to_string())),
    known!("int8", 20, 1016, |bytes| Some(i64::from_be_bytes(bytes.try_into().ok()?).to_string())),
    known!("float4", 700, 1021, |bytes| float(f32::from_be_bytes(bytes.try_into().ok()?))),
    known!("float8", 701, 1022, |bytes| float(f64::from_be_bytes(bytes.try_into().ok()?))),
    known!("numeric", 1700, 1231, numeric),
    known!("text", 25, 1009, text),
    known!("uuid", 2950, 2951, |bytes| Some(Uuid::from_slice(bytes).ok()?.to_string())),
    // The first byte is the format's version.
    known!("jsonb", 3802, 3807, |bytes| text(bytes.strip_prefix(&[1])?)),
    known!("date", 1082, 1182, date),
    known!("timestamp", 1114, 1115, timestamp),
    known!("timestamptz", 1184, 1185, timestamp),
];

/// A value in its text form, with the name of its type.
#[derive(Debug)]
pub(super) struct Value {
    pub(super) type_name: &'static str,
    /// `None` for null.
    pub(super) text: Option<String>,
}

impl Value {
    pub(super) fn of<'v, T: Encode<'v, Postgres> + Type<Postgres>>(value: &T) -> Option<Self> {
        let oid = value.produces().unwrap_or_else(T::type_info).oid()?.0;
        let known = KNOWN.iter().find(|known| known.oids.contains(&oid))?;
        let mut bytes = PgArgumentBuffer::default();
        let is_null = value.encode_by_ref(&mut bytes).ok()?.is_null();
        Self::from_bytes(known, oid == known.oids[1], (!is_null).then_some(&bytes[..]))
    }

    fn from_bytes(known: &Known, is_array: bool, bytes: Option<&[u8]>) -> Option<Self> {
        let text = match bytes {
            None => None,
            Some(bytes) if is_array => Some(array(bytes, known)?),
            Some(bytes) => Some((known.to_text)(bytes)?),
        };
        Some(Self { type_name: known.names[usize::from(is_array)], text })
    }
}

/// PostgreSQL refuses a zero byte.
fn text(bytes: &[u8]) -> Option<String> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).map(str::to_owned)
}

fn hex(bytes: &[u8]) -> Option<String> {
    Some(format!(r"\x{}", hex::encode(bytes)))
}

/// Rust writes the shortest digits that are read as the same number. Only the bits of a NaN would be lost.
fn float(number: impl std::fmt::LowerExp) -> Option<String> {
    Some(format!("{number:e}")).filter(|text| text != "NaN")
}

/// The digits have base 10,000, and the first stands `weight` places before the units. `scale` decimal places are kept.
fn numeric(mut bytes: &[u8]) -> Option<String> {
    let count = bytes.try_get_u16().ok()?;
    let weight = i32::from(bytes.try_get_i16().ok()?);
    let sign = match bytes.try_get_u16().ok()? {
        0 => "",
        0x4000 => "-",
        _ => return None,
    };
    let scale = bytes.try_get_u16().ok()?;
    let digits = (0..count).map(|_| bytes.try_get_u16().ok().filter(|digit| *digit < 10_000));
    let digits: Vec<u16> = digits.collect::<Option<_>>()?;
    let digit = |place: i32| format!("{:04}", usize::try_from(place).ok().and_then(|it| digits.get(it)).unwrap_or(&0));
    let whole: String = (0..=weight).map(digit).collect();
    let fraction: String = (1..=i32::from(scale.div_ceil(4))).map(|place| digit(weight + place)).collect();
    bytes.is_empty().then(|| format!("{sign}0{whole}.{}", &fraction[..usize::from(scale)]))
}

/// PostgreSQL counts from the year 2000. Years of four digits come first in any `DateStyle`.
fn after_epoch(elapsed: Duration) -> Option<UtcDateTime> {
    utc_datetime!(2000-01-01 0:00).checked_add(elapsed).filter(|time| (1..=9999).contains(&time.year()))
}

fn date(bytes: &[u8]) -> Option<String> {
    Some(after_epoch(Duration::days(i32::from_be_bytes(bytes.try_into().ok()?).into()))?.date().to_string())
}

/// A timestamp without a time zone ignores the offset.
fn timestamp(bytes: &[u8]) -> Option<String> {
    let time = after_epoch(Duration::microseconds(i64::from_be_bytes(bytes.try_into().ok()?)))?;
    let (hour, minute, second, microsecond) = time.as_hms_micro();
    Some(format!("{} {hour:02}:{minute:02}:{second:02}.{microsecond:06}+00", time.date()))
}

/// Converts an array with one dimension that begins at index 1, as sqlx encodes a slice. A null element, whose length is -1, has
/// no exact text: under `array_nulls = off`, PostgreSQL reads `NULL` as a string.
fn array(mut bytes: &[u8], element: &Known) -> Option<String> {
    let mut next = || bytes.try_get_u32().ok();
    let dimensions = next()?;
    let _has_nulls = next()?;
    let oid = next()?;
    let count = next()?;
    let first_index = next()?;
    if (dimensions, oid, first_index) != (1, element.oids[0], 1) {
        return None;
    }
    let mut elements = Vec::new();
    for _ in 0..count {
        let length = usize::try_from(bytes.try_get_i32().ok()?).ok()?;
        let text = (element.to_text)(bytes.split_off(..length)?)?;
        elements.push(format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"")));
    }
    bytes.is_empty().then(|| format!("{{{}}}", elements.join(",")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_value_without_an_exact_text_has_none() {
        assert_eq!(Value::of(&vec![r"it's a \"]).unwrap().text.unwrap(), r#"{"it's a \\"}"#);
        assert!(Value::of(&"a\0b").is_none());
        assert!(Value::of(&f64::NAN).is_none());
        assert!(Value::of(&vec![1.0, f32::NAN]).is_none());
        assert!(Value::of(&vec![Some(1), None]).is_none());
        assert!(Value::of(&time::macros::date!(-0044 - 03 - 15)).is_none());
        assert!(Value::of(&std::time::Duration::from_secs(1)).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// An application's own `Encode` may write anything.
        #[test]
        fn any_bytes_give_valid_text_or_none(bytes in prop::collection::vec(prop::sample::select(&b"\0\x01'\\\"a"[..]), 0..24)) {
            for (known, is_array) in KNOWN.iter().flat_map(|known| [(known, false), (known, true)]) {
                let text = Value::from_bytes(known, is_array, Some(&bytes)).and_then(|value| value.text);
                prop_assert!(text.is_none_or(|text| !text.contains('\0')));
            }
        }
    }
}
