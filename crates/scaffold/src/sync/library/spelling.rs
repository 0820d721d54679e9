//! Keeps the spelling of a released schema, where an update of Zod writes the same type in another way. Does no I/O.
//!
//! Rewriting both to one spelling would change the files that are locked already.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

/// Patterns that Zod has tightened, for a ULID and for base64url. The earlier one of each pair admits all that the later one does.
const TIGHTENED: [(&str, &str); 2] = [
    ("^[0-9A-HJKMNP-TV-Za-hjkmnp-tv-z]{26}$", "^[0-7][0-9A-HJKMNP-TV-Za-hjkmnp-tv-z]{25}$"),
    ("^[A-Za-z0-9_-]*$", "^(?:[A-Za-z0-9_-]{4})*(?:[A-Za-z0-9_-]{2,3})?$"),
];

pub(in crate::sync) fn keep_released(schema: &mut Value, released: &Value) {
    for &keyword in respelled(schema, released) {
        let Some(keywords) = schema.as_object_mut() else { return };
        match released.get(keyword) {
            Some(value) => keywords.insert(keyword.to_owned(), value.clone()),
            None => keywords.remove(keyword),
        };
    }
    match schema {
        Value::Object(all) => all.iter_mut().for_each(|(name, it)| keep_released(it, &released[name])),
        Value::Array(all) => all.iter_mut().enumerate().for_each(|(at, it)| keep_released(it, &released[at])),
        _ => {}
    }
}

/// The keywords in which two schemas say the same thing, perhaps in different ways.
fn respelled(schema: &Value, released: &Value) -> &'static [&'static str] {
    // Zod refuses a tuple of another length in every version, but writes that into the schema only from 4.5 on.
    if let (Some(ours), Some(theirs)) = (Length::of(schema), Length::of(released))
        && ours.agrees_with(&theirs)
    {
        return if ours.has_rest { &["minItems", "maxItems"] } else { &["minItems", "maxItems", "items"] };
    }
    if TIGHTENED.iter().any(|(earlier, later)| released["pattern"] == *earlier && schema["pattern"] == *later) {
        return &["pattern"];
    }
    if schema.get("allOf").is_some() != released.get("allOf").is_some() && is_same_object(schema, released) {
        return &["allOf", "type", "properties", "required"];
    }
    if types(schema).is_some_and(|ours| types(released) == Some(ours)) { &["type", "anyOf"] } else { &[] }
}

/// The types that a schema allows, as a list or as a union of bare types.
fn types(schema: &Value) -> Option<BTreeSet<&str>> {
    match (&schema["type"], &schema["anyOf"]) {
        (Value::String(one), Value::Null) => Some(BTreeSet::from([one.as_str()])),
        (Value::Array(all), Value::Null) => all.iter().map(Value::as_str).collect(),
        (Value::Null, Value::Array(branches)) => branches.iter().try_fold(BTreeSet::new(), |mut all, branch| {
            let is_bare = branch.as_object()?.len() == 1;
            if !is_bare {
                return None;
            }
            all.extend(types(branch)?);
            Some(all)
        }),
        _ => None,
    }
}

/// Whether an object and an intersection of objects have the same fields.
fn is_same_object(one: &Value, other: &Value) -> bool {
    let (Some(mut one), Some(other)) = (as_one_object(one), as_one_object(other)) else { return false };
    keep_released(&mut one, &other);
    one == other
}

fn as_one_object(schema: &Value) -> Option<Value> {
    let parts = schema["allOf"].as_array().map_or(std::slice::from_ref(schema), Vec::as_slice);
    let mut fields = Map::new();
    let mut required = BTreeSet::new();
    for part in parts {
        fields.extend(part["properties"].as_object()?.clone());
        required.extend(part["required"].as_array().into_iter().flatten().filter_map(Value::as_str));
    }
    Some(json!({ "properties": fields, "required": required }))
}

/// A tuple's length, as its schema limits it.
struct Length {
    positions: usize,
    has_rest: bool,
    /// `minItems` and `maxItems`.
    bounds: (Option<u64>, Option<u64>),
}

impl Length {
    fn of(schema: &Value) -> Option<Self> {
        let positions = schema["prefixItems"].as_array()?.len();
        let bounds = (schema["minItems"].as_u64(), schema["maxItems"].as_u64());
        Some(Self { positions, has_rest: schema["items"].is_object(), bounds })
    }

    /// Whether its bounds follow from its positions, some of which may be optional.
    fn is_implied(&self) -> bool {
        let (min, max) = self.bounds;
        let positions = self.positions as u64;
        min.is_none_or(|min| min <= positions) && max.is_none_or(|max| max == positions && !self.has_rest)
    }

    fn agrees_with(&self, other: &Self) -> bool {
        let is_left_unsaid = |silent: &Self, stated: &Self| silent.bounds == (None, None) && stated.is_implied();
        (self.positions, self.has_rest) == (other.positions, other.has_rest)
            && (self.bounds == other.bounds || is_left_unsaid(self, other) || is_left_unsaid(other, self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a type in a list of an event counts as the released one.
    fn is_same(released: &Value, now: &Value) -> bool {
        let event = |item: &Value| json!({ "properties": { "shelves": { "anyOf": [{ "items": item }] } } });
        let mut now = event(now);
        keep_released(&mut now, &event(released));
        now == event(released)
    }

    /// The same for tuples of two texts, which have these further keywords.
    fn is_kept(released: &Value, now: &Value) -> bool {
        let tuple = |keywords: &Value| {
            let mut tuple = keywords.clone();
            tuple["prefixItems"] = json!([{ "type": "string" }, { "type": "string" }]);
            tuple
        };
        is_same(&tuple(released), &tuple(now))
    }

    #[test]
    fn unions_intersections_and_ulids_of_zod_4_4_are_those_of_4_5() {
        let union = json!({ "anyOf": [{ "type": "string" }, { "type": "null" }] });
        assert!(is_same(&union, &json!({ "type": ["string", "null"] })));
        assert!(!is_same(&union, &json!({ "type": ["boolean", "null"] })));
        let bounded = json!({ "anyOf": [{ "type": "string", "minLength": 1 }, { "type": "null" }] });
        assert!(!is_same(&bounded, &json!({ "type": ["string", "null"] })));

        let part = |name: &str| json!({ "type": "object", "properties": { name: {} }, "required": [name] });
        let intersection = json!({ "allOf": [part("a"), part("b")] });
        let both = |required| json!({ "type": "object", "properties": { "a": {}, "b": {} }, "required": required });
        assert!(is_same(&intersection, &both(json!(["a", "b"]))));
        assert!(!is_same(&intersection, &both(json!(["a"]))));

        let wide = json!({ "pattern": TIGHTENED[0].0 });
        let narrow = json!({ "pattern": TIGHTENED[0].1 });
        assert!(is_same(&wide, &narrow) && !is_same(&narrow, &wide));
    }

    #[test]
    fn another_way_to_state_the_length_is_no_change_and_another_length_is_one() {
        let silent = json!({});
        let pydantic = json!({ "minItems": 2, "maxItems": 2 });
        let zod = json!({ "minItems": 2, "maxItems": 2, "items": false });
        let rest = json!({ "items": { "type": "string" } });
        let stated_rest = json!({ "minItems": 2, "items": { "type": "string" } });
        for (one, other) in [(&silent, &zod), (&zod, &pydantic), (&rest, &stated_rest)] {
            assert!(is_kept(one, other) && is_kept(other, one), "{one} {other}");
        }
        let optional = json!({ "minItems": 1, "maxItems": 2, "items": false });
        let longer = json!({ "minItems": 3, "items": { "type": "string" } });
        let other_rest = json!({ "items": { "type": "integer" } });
        for (one, other) in [(&zod, &optional), (&silent, &rest), (&rest, &longer), (&rest, &other_rest)] {
            assert!(!is_kept(one, other) && !is_kept(other, one), "{one} {other}");
        }
    }
}
