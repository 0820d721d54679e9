//! A digest of an event's content, to distinguish a duplicate from a different event with the same id.
//!
//! Every delivery computes it, so it is a single, non-cryptographic pass over the body that allocates nothing. It finds
//! mistakes, not forgeries. Like [`envelope::fingerprint`], it ignores formatting: field order, white space, escapes,
//! `1.0` for `1`, and a null field for an absent one. Digests are stored, so the function must not change.

use std::fmt;

use envelope::{EventType, RawMessage};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

/// The number of bits that digest the key and body. The rest of the 64 digest the type and its major version.
const DATA_BITS: u32 = 48;

/// The digest of one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Content(pub(crate) i64);

impl Content {
    pub(crate) fn of(raw: &RawMessage, key: &str) -> Self {
        // The last token of the subject follows from the key.
        let event_type = raw.subject.rsplit_once('.').map_or("", |(event_type, _)| event_type);
        let body = raw.data();
        let body = serde_json::from_slice(&body).unwrap_or_else(|_| Digest(hash(b'b', &body)));
        let data = pair(hash(b's', key.as_bytes()), body.0) >> (u64::BITS - DATA_BITS);
        Self((hash(b't', event_type.as_bytes()) << DATA_BITS | data).cast_signed())
    }

    /// Whether it is the digest of an event of this type and major version.
    pub(crate) fn is_of(self, event_type: &EventType) -> bool {
        let of_type = hash(b't', format!("evt.{event_type}").as_bytes()) << DATA_BITS;
        self.0 >> DATA_BITS == of_type.cast_signed() >> DATA_BITS
    }

    /// Whether the two cannot be the same event. Two major versions of one occurrence differ by design.
    pub(crate) fn contradicts(self, other: Self) -> bool {
        self != other && self.0 >> DATA_BITS == other.0 >> DATA_BITS
    }
}

/// FNV-1a over a tag for the kind of value and its bytes, mixed.
fn hash(kind: u8, bytes: &[u8]) -> u64 {
    let step = |state: u64, byte: &u8| (state ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    mix(bytes.iter().fold(step(0xcbf2_9ce4_8422_2325, &kind), step))
}

/// Combines two digests, depending on their order.
fn pair(first: u64, second: u64) -> u64 {
    mix(mix(first).wrapping_add(second))
}

/// The finaliser of SplitMix64: each bit of the input changes half of those of the output.
fn mix(value: u64) -> u64 {
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}

/// The digest of a JSON value.
#[derive(PartialEq)]
struct Digest(u64);

const NULL: Digest = Digest(0);

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Digester).map(Self)
    }
}

struct Digester;

impl<'de> Visitor<'de> for Digester {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<u64, E> {
        Ok(NULL.0)
    }

    fn visit_bool<E>(self, value: bool) -> Result<u64, E> {
        Ok(hash(b'?', &[value.into()]))
    }

    fn visit_i64<E>(self, value: i64) -> Result<u64, E> {
        Ok(hash(b'i', &value.to_le_bytes()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<u64, E> {
        Ok(hash(b'i', &value.to_le_bytes()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<u64, E> {
        let whole = value as i64;
        Ok(if whole as f64 == value { hash(b'i', &whole.to_le_bytes()) } else { hash(b'f', &value.to_le_bytes()) })
    }

    fn visit_str<E>(self, value: &str) -> Result<u64, E> {
        Ok(hash(b's', value.as_bytes()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<u64, A::Error> {
        let mut digest = hash(b'[', &[]);
        while let Some(Digest(item)) = items.next_element()? {
            digest = pair(digest, item);
        }
        Ok(digest)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<u64, A::Error> {
        // A sum is the same in any order.
        let mut digest = hash(b'{', &[]);
        while let Some((name, value)) = members.next_entry::<Digest, Digest>()? {
            if value != NULL {
                digest = digest.wrapping_add(pair(name.0, value.0));
            }
        }
        Ok(digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &str = r#"{"a":1,"b":["x",{"c":true}]}"#;

    fn content(major: u16, key: &str, body: &str) -> Content {
        let subject = format!("evt.shop.sold.v{major}.7");
        Content::of(&RawMessage { subject, headers: Vec::new(), body: body.into() }, key)
    }

    #[test]
    fn different_data_conflicts_but_different_formatting_does_not() {
        let first = content(1, "k", BODY);
        assert_eq!(first, content(1, "k", r#" { "b": ["\u0078", {"c": true, "d": null}], "a": 1.0 } "#));
        for other in [
            r#"{"a":2,"b":["x",{"c":true}]}"#,
            r#"{"a":"1","b":["x",{"c":true}]}"#,
            r#"{"b":1,"a":["x",{"c":true}]}"#,
            r#"{"a":1,"b":[{"c":true},"x"]}"#,
            r#"{"a":1,"b":["x",{"c":true},null]}"#,
            "no JSON",
        ] {
            assert!(first.contradicts(content(1, "k", other)), "{other}");
        }
        assert!(first.contradicts(content(1, "other key", BODY)));
        assert!(!first.contradicts(content(2, "k", "{}")), "another major version of the same event");
    }

    /// The number is from a separate implementation of the description above.
    #[test]
    fn stored_digests_stay_valid() {
        assert_eq!(content(1, "k", BODY), Content(-8_352_697_380_521_699_254));
    }
}
