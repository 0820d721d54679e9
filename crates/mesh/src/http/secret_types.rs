//! Finds the fields of a body that have a secret type, such as `secrecy::SecretString`.
//!
//! Serde has no reflection. So the body is deserialized once more, by a deserializer that notes the type for which it is asked.

use std::any::type_name;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Value, map};

/// Those of the crates `secrecy`, `redact` and `zeroize`, and the usual names of an application's own.
const SECRET_TYPES: [&str; 6] = ["Password", "Redacted", "Secret", "SecretBox", "SecretString", "Zeroizing"];

/// Whether `T` is a secret type, or a container of one, such as an `Option`.
pub(super) fn is_secret<T>() -> bool {
    type_name::<T>().split(|it: char| !it.is_alphanumeric() && it != '_').any(|word| SECRET_TYPES.contains(&word))
}

/// The names of the fields of `body`, at any depth, that `T` reads into a secret type.
pub(super) fn fields<T: DeserializeOwned>(body: &Value) -> BTreeSet<String> {
    let found = RefCell::default();
    // Only a body that was stored by another build can fail here. The fields before the failure still count.
    drop(T::deserialize(Probe { value: body, found: &found }));
    found.into_inner()
}

#[derive(Clone, Copy)]
struct Probe<'de> {
    value: &'de Value,
    found: &'de RefCell<BTreeSet<String>>,
}

impl<'de> Deserializer<'de> for Probe<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Object(fields) => visitor.visit_map(Fields { rest: fields.iter(), name: "", current: self }),
            Value::Array(items) => {
                visitor.visit_seq(SeqDeserializer::new(items.iter().map(|value| Self { value, ..self })))
            }
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        // That is how a `RawValue` asks for its text.
        if name.starts_with("$serde_json") {
            return self.value.deserialize_newtype_struct(name, visitor);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.value {
            Value::Object(fields) => {
                visitor.visit_enum(MapAccessDeserializer::new(Fields { rest: fields.iter(), name: "", current: self }))
            }
            other => other.deserialize_enum(name, variants, visitor),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Error> for Probe<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// The fields of an object. `name` and `current` are those of the field whose key was read last.
struct Fields<'de> {
    rest: map::Iter<'de>,
    name: &'de str,
    current: Probe<'de>,
}

impl<'de> MapAccess<'de> for Fields<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let Some((name, value)) = self.rest.next() else { return Ok(None) };
        self.name = name;
        self.current.value = value;
        // Only as the key of an object does `serde_json` read a number from a string.
        Value::from_iter([(name.clone(), Value::Null)]).deserialize_map(FirstKey(seed))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        if is_secret::<V::Value>() {
            self.current.found.borrow_mut().insert(self.name.to_owned());
        }
        seed.deserialize(self.current)
    }
}

struct FirstKey<K>(K);

impl<'de, K: DeserializeSeed<'de>> Visitor<'de> for FirstKey<K> {
    type Value = Option<K::Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        map.next_key_seed(self.0)
    }
}
