//! Finds the JSON names of a type's fields, to check the personal fields that a saga or an operation lists.
//!
//! A derived `Deserialize` tells its deserializer the names of its fields. Each run follows one path into the type, and stops.

use std::collections::BTreeSet;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};

/// Deeper types are taken to be recursive.
const DEPTH_MAX: usize = 12;
const RUNS_MAX: usize = 10_000;

/// The names of the fields of `T` at any depth; `None` if it may have others, as a map or a `Value` does.
pub(super) fn of<T: DeserializeOwned>() -> Option<BTreeSet<&'static str>> {
    let mut names = BTreeSet::new();
    let mut pending = vec![Vec::new()];
    for _ in 0..RUNS_MAX {
        let Some(path) = pending.pop() else { return Some(names) };
        let mut found = None;
        drop(T::deserialize(Tracer { path: &path, found: &mut found }));
        let choices = found.filter(|_| path.len() < DEPTH_MAX)?;
        names.extend(choices);
        pending.extend(choices.iter().map(|choice| [&path[..], &[*choice]].concat()));
    }
    None
}

/// The message for the first of `personal` that is none of `fields`.
pub(super) fn mistake(
    owner: &str,
    personal: &[&str],
    fields: impl FnOnce() -> Option<BTreeSet<&'static str>>,
) -> Option<String> {
    personal.first()?;
    let fields: Vec<&str> = fields()?.into_iter().filter(|name| *name != ITEM).collect();
    let name = personal.iter().find(|name| !fields.contains(*name))?;
    Some(format!("{owner} lists `{name}` as personal, and has no such field: use one of {}", fields.join(", ")))
}

/// The step into the items of a list.
const ITEM: &str = "[]";

/// Follows `path`, and stores the steps that lead on from its end. It stores nothing if they cannot be known.
struct Tracer<'a> {
    path: &'a [&'static str],
    found: &'a mut Option<&'static [&'static str]>,
}

impl Tracer<'_> {
    fn stop<T>(self, choices: &'static [&'static str]) -> Result<T, Error> {
        *self.found = Some(choices);
        Err(Error::custom("traced"))
    }

    /// Takes the next step, or stops at the end of the path.
    fn step(self, choices: &'static [&'static str]) -> Result<Nested<Self>, Error> {
        match self.path.split_first() {
            Some((name, path)) => Ok(Nested { name, inner: Some(Self { path, found: self.found }) }),
            None => self.stop(choices),
        }
    }
}

/// A struct, list or enum with one member.
struct Nested<T> {
    name: &'static str,
    inner: Option<T>,
}

impl<T> Nested<T> {
    fn inner(&mut self) -> Result<T, Error> {
        self.inner.take().ok_or_else(|| Error::custom("traced"))
    }
}

macro_rules! without_fields {
    ($($method:ident)*) => { $(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            self.stop(&[])
        }
    )* };
}

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("its fields cannot be known"))
    }

    serde::forward_to_deserialize_any! { map tuple tuple_struct identifier ignored_any }

    without_fields! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_u8
        deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f32 deserialize_f64 deserialize_char
        deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf deserialize_unit
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, _: V) -> Result<V::Value, Error> {
        self.stop(&[])
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.step(&[ITEM])?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self.step(fields)?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self.step(variants)?)
    }
}

impl<'de> de::SeqAccess<'de> for Nested<Tracer<'_>> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        seed.deserialize(self.inner()?).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Nested<Tracer<'_>> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        seed.deserialize(StrDeserializer::new(self.name)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.inner()?)
    }
}

impl<'de, 'a> de::EnumAccess<'de> for Nested<Tracer<'a>> {
    type Error = Error;
    type Variant = Tracer<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<(S::Value, Tracer<'a>), Error> {
        Ok((seed.deserialize(StrDeserializer::<Error>::new(self.name))?, self.inner()?))
    }
}

impl<'de> de::VariantAccess<'de> for Tracer<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.stop(&[])
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_any(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.step(fields)?)
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Trip {
        trip_id: uuid::Uuid,
        guests: Vec<Option<Guest>>,
    }

    #[derive(Serialize, Deserialize)]
    enum Guest {
        Unknown,
        Adult { passport: String },
    }

    #[test]
    fn a_personal_name_is_checked_at_any_depth_unless_the_type_is_open() {
        assert_eq!(mistake("it", &["passport", "tripId"], of::<Trip>), None);
        let expected = "it lists `pasport` as personal, and has no such field: use one of Adult, Unknown, guests, passport, tripId";
        assert_eq!(mistake("it", &["pasport"], of::<Trip>).as_deref(), Some(expected));
        assert_eq!(mistake("it", &["pasport"], of::<Vec<serde_json::Value>>), None);
        assert_eq!(mistake("it", &["pasport"], of::<std::collections::BTreeMap<String, Trip>>), None);
    }
}
