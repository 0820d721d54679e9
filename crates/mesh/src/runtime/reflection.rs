//! Derives a JSON Schema from a type's `Deserialize`, for the types that need not implement `JsonSchema`.
//!
//! A derived `Deserialize` tells its deserializer which type it expects, and the names of its fields. Each run follows one path into
//! the type, and stops. What serde reads through a buffer, such as an untagged or internally tagged enum, gets the empty schema.

use std::any::type_name;

use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};
use serde_json::{Error, Map, Value, json};
use uuid::Uuid;

/// The schema of `T`. Serde does not name the fields of a struct that has a flattened one, so those are taken from `instance`, which
/// is the JSON of any `T`, or null.
pub(super) fn schema<T: DeserializeOwned>(instance: &Value) -> Value {
    let trace = |path: &[Step]| {
        let mut found = None;
        drop(T::deserialize(Tracer { path, found: &mut found }));
        found
    };
    Place { trace: &trace, path: Vec::new(), visitors: Vec::new(), instance }.schema()
}

/// One step of a path into a type.
#[derive(Clone)]
enum Step {
    /// Into an option, or to the first key of a map.
    Inner,
    /// To the element of a list or a tuple that follows these.
    After(Vec<Value>),
    /// To the field, the variant or the map's value of this name.
    Named(Value),
}

/// What a type expects at the end of a path.
enum Shape {
    Scalar(Value),
    Optional,
    List,
    Tuple(usize),
    Map,
    Struct(&'static [&'static str]),
    Enum(&'static [&'static str]),
    UnitVariant,
    FieldName,
}

/// A shape, and the name of the visitor that expects it.
type Found = Option<(Shape, &'static str)>;

/// A place in a type.
struct Place<'a> {
    trace: &'a dyn Fn(&[Step]) -> Found,
    path: Vec<Step>,
    /// The visitors of the enclosing places. A repeated one means that the type is recursive.
    visitors: Vec<&'static str>,
    instance: &'a Value,
}

impl<'a> Place<'a> {
    fn shape(&self) -> Option<Shape> {
        (self.trace)(&self.path).map(|(shape, _)| shape)
    }

    fn inner(&self, step: Step, instance: &'a Value) -> Self {
        let path = self.path.iter().cloned().chain([step]).collect();
        Self { trace: self.trace, path, visitors: self.visitors.clone(), instance }
    }

    fn member(&self, name: &str) -> Self {
        self.inner(Step::Named(name.into()), &self.instance[name])
    }

    fn schema(mut self) -> Value {
        let found = (self.trace)(&self.path).filter(|(_, visitor)| !self.visitors.contains(visitor));
        let Some((shape, visitor)) = found else { return json!({}) };
        self.visitors.push(visitor);
        match shape {
            Shape::Scalar(schema) => schema,
            Shape::Optional => {
                json!({ "anyOf": [self.inner(Step::Inner, self.instance).schema(), { "type": "null" }] })
            }
            Shape::List => {
                json!({ "type": "array", "items": self.inner(Step::After(Vec::new()), &Value::Null).schema() })
            }
            Shape::Tuple(length) => self.tuple(length),
            Shape::Map => self.map(),
            Shape::Struct(fields) => self.object(fields),
            Shape::Enum(variants) => {
                let branches: Vec<Value> = variants.iter().map(|name| self.variant(name)).collect();
                json!({ "anyOf": branches })
            }
            Shape::UnitVariant | Shape::FieldName => json!({}),
        }
    }

    fn object(&self, fields: &[&str]) -> Value {
        let properties: Map<_, _> = fields.iter().map(|&name| (name.to_owned(), self.member(name).schema())).collect();
        json!({ "type": "object", "properties": properties, "required": fields })
    }

    fn variant(&self, name: &str) -> Value {
        match self.member(name).shape() {
            Some(Shape::UnitVariant) => json!({ "const": name }),
            _ => self.object(&[name]),
        }
    }

    fn tuple(&self, length: usize) -> Value {
        let mut items = Vec::new();
        for _ in 0..length {
            let earlier = items.iter().map(example).collect();
            items.push(self.inner(Step::After(earlier), &Value::Null).schema());
        }
        json!({ "type": "array", "prefixItems": items, "minItems": length, "maxItems": length })
    }

    fn map(&self) -> Value {
        let key = self.inner(Step::Inner, &Value::Null);
        if let Some(Shape::FieldName) = key.shape() {
            let Some(fields) = self.instance.as_object() else { return json!({}) };
            return self.object(&fields.keys().map(String::as_str).collect::<Vec<_>>());
        }
        let key = key.schema();
        let value = self.inner(Step::Named(example(&key)), &Value::Null).schema();
        json!({ "type": "object", "propertyNames": key, "additionalProperties": value })
    }
}

/// A value that leads past a map's key or a tuple's element. If the type refuses it, what follows gets the empty schema.
fn example(schema: &Value) -> Value {
    if let Some(first) = schema["anyOf"].get(0) {
        return example(first);
    }
    match schema["type"].as_str() {
        Some("boolean") => false.into(),
        Some("integer" | "number") => 1.into(),
        Some("string") => Uuid::nil().to_string().into(),
        Some("array") => schema["prefixItems"].as_array().into_iter().flatten().map(example).collect(),
        Some("object") => {
            let fields = schema["properties"].as_object().into_iter().flatten();
            fields.map(|(name, field)| (name, example(field))).collect()
        }
        _ => schema["const"].clone(),
    }
}

/// Follows `path`, and stores what the type expects at its end. It stores nothing if that cannot be known.
struct Tracer<'a> {
    path: &'a [Step],
    found: &'a mut Found,
}

impl<'a> Tracer<'a> {
    fn stop<V, T>(self, shape: Shape) -> Result<T, Error> {
        *self.found = Some((shape, type_name::<V>()));
        Err(traced())
    }

    /// Takes the next step, or stops at the end of the path.
    fn step<V>(self, shape: Shape) -> Result<Nested<'a>, Error> {
        match self.path.split_first() {
            Some((step, path)) => Ok(Nested { step, position: 0, inner: Some(Self { path, found: self.found }) }),
            None => self.stop::<V, _>(shape),
        }
    }
}

fn traced() -> Error {
    Error::custom("traced")
}

/// A container that ends with the member to which `step` leads.
struct Nested<'a> {
    step: &'a Step,
    position: usize,
    inner: Option<Tracer<'a>>,
}

impl<'a> Nested<'a> {
    fn inner(&mut self) -> Result<Tracer<'a>, Error> {
        self.inner.take().ok_or_else(traced)
    }

    fn name<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        match self.step {
            Step::Named(name) => seed.deserialize(name.clone()),
            _ => seed.deserialize(self.inner()?),
        }
    }
}

macro_rules! scalars {
    ($($method:ident => $schema:tt,)*) => { $(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            self.stop::<V, _>(Shape::Scalar(json!($schema)))
        }
    )* };
}

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(traced())
    }

    serde::forward_to_deserialize_any! { ignored_any }

    scalars! {
        deserialize_bool => { "type": "boolean" },
        deserialize_i8 => { "type": "integer", "format": "int8" },
        deserialize_i16 => { "type": "integer", "format": "int16" },
        deserialize_i32 => { "type": "integer", "format": "int32" },
        deserialize_i64 => { "type": "integer", "format": "int64" },
        deserialize_i128 => { "type": "integer", "format": "int128" },
        deserialize_u8 => { "type": "integer", "format": "uint8" },
        deserialize_u16 => { "type": "integer", "format": "uint16" },
        deserialize_u32 => { "type": "integer", "format": "uint32" },
        deserialize_u64 => { "type": "integer", "format": "uint64" },
        deserialize_u128 => { "type": "integer", "format": "uint128" },
        deserialize_f32 => { "type": "number", "format": "float" },
        deserialize_f64 => { "type": "number", "format": "double" },
        deserialize_char => { "type": "string", "maxLength": 1 },
        deserialize_bytes => { "type": "array" },
        deserialize_byte_buf => { "type": "array" },
        deserialize_unit => { "type": "null" },
    }

    /// Tells free text from text that is parsed, such as a UUID or a time.
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let is_free = visitor.visit_str::<Error>("any text").is_ok();
        let schema =
            if is_free { json!({ "type": "string" }) } else { json!({ "type": "string", "format": "parsed" }) };
        self.stop::<V, _>(Shape::Scalar(schema))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        self.stop::<V, _>(Shape::FieldName)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self.step::<V>(Shape::Optional)?.inner()?)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.step::<V>(Shape::List)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.step::<V>(Shape::Tuple(length))?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.step::<V>(Shape::Map)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self.step::<V>(Shape::Struct(fields))?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self.step::<V>(Shape::Enum(variants))?)
    }
}

impl<'de> de::SeqAccess<'de> for Nested<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if let Step::After(earlier) = self.step
            && let Some(element) = earlier.get(self.position)
        {
            self.position += 1;
            return seed.deserialize(element.clone()).map(Some);
        }
        seed.deserialize(self.inner()?).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Nested<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.name(seed).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.inner()?)
    }
}

impl<'de, 'a> de::EnumAccess<'de> for Nested<'a> {
    type Error = Error;
    type Variant = Tracer<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<(S::Value, Tracer<'a>), Error> {
        Ok((self.name(seed)?, self.inner()?))
    }
}

impl<'de> de::VariantAccess<'de> for Tracer<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.stop::<(), _>(Shape::UnitVariant)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.deserialize_struct("", fields, visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use super::*;

    fn object(name: &str, field: &Value) -> Value {
        json!({ "type": "object", "properties": { name: field }, "required": [name] })
    }

    #[derive(Serialize, Deserialize)]
    enum Leg {
        Walk,
        Air { seat: u8 },
        Then(Box<Self>),
    }

    #[test]
    fn maps_tuples_and_variants_are_traced_until_a_type_repeats() {
        let air = object("Air", &object("seat", &json!({ "type": "integer", "format": "uint8" })));
        let leg = json!({ "anyOf": [{ "const": "Walk" }, air, object("Then", &json!({}))] });
        let items = json!([{ "type": "string" }, leg, { "anyOf": [{ "type": "boolean" }, { "type": "null" }] }]);
        let expected = json!({
            "type": "object",
            "propertyNames": { "type": "string", "format": "parsed" },
            "additionalProperties": { "type": "array", "prefixItems": items, "minItems": 3, "maxItems": 3 },
        });
        assert_eq!(schema::<BTreeMap<Uuid, (String, Leg, Option<bool>)>>(&Value::Null), expected);
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Order {
        #[serde(rename = "isPaid")]
        is_paid: bool,
        #[serde(flatten)]
        address: Address,
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Address {
        city: String,
    }

    #[test]
    fn the_names_beside_a_flattened_field_come_from_an_instance() {
        let traced = schema::<Order>(&json!(Order::default()));
        assert_eq!(traced["properties"], json!({ "isPaid": { "type": "boolean" }, "city": {} }));
        assert_eq!(schema::<Order>(&Value::Null), json!({}));
    }

    #[test]
    fn a_join_has_the_schema_of_its_stored_form() {
        let parts = json!({ "type": "array", "items": { "type": "string" } });
        let expected = json!({
            "status": { "anyOf": [{ "const": "open" }, { "const": "completed" }, { "const": "failed" }] },
            "waiting": { "anyOf": [parts, { "type": "null" }] },
            "done": parts,
            "refused": parts,
        });
        assert_eq!(schema::<crate::Join>(&Value::Null)["properties"], expected);
    }
}
