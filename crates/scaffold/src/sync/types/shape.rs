//! Reduces a schema to the parts from which a consumer declares its type.

use serde_json::Value;

pub(super) enum Shape {
    Text,
    Uuid,
    DateTime,
    Date,
    Integer,
    Number,
    Boolean,
    List(Box<Shape>),
    Map(Box<Shape>),
    Object(Object),
    /// A union, a tuple's item or a recursive type, which the consumer has to narrow itself.
    Unknown,
}

pub(super) struct Object {
    pub(super) description: String,
    pub(super) fields: Vec<Field>,
}

pub(super) struct Field {
    pub(super) name: String,
    pub(super) description: String,
    pub(super) is_required: bool,
    pub(super) shape: Shape,
}

impl Shape {
    fn of(schema: &Value) -> Self {
        let is_set_of_codes = schema["anyOf"].as_array().is_some_and(|all| all.iter().all(|it| it["type"] == "string"));
        match (schema["type"].as_str(), schema["format"].as_str()) {
            (Some("string"), Some("uuid")) => Self::Uuid,
            (Some("string"), Some("date-time")) => Self::DateTime,
            (Some("string"), Some("date")) => Self::Date,
            (Some("string"), _) => Self::Text,
            (None, _) if is_set_of_codes => Self::Text,
            (Some("integer"), _) => Self::Integer,
            (Some("number"), _) => Self::Number,
            (Some("boolean"), _) => Self::Boolean,
            (Some("array"), _) if schema["prefixItems"].is_array() => Self::List(Box::new(Self::Unknown)),
            (Some("array"), _) => Self::List(Box::new(Self::of(&schema["items"]))),
            (Some("object"), _) if schema["properties"].is_object() => Self::Object(Object::of(schema)),
            (Some("object"), _) => Self::Map(Box::new(Self::of(&schema["additionalProperties"]))),
            _ => Self::Unknown,
        }
    }
}

impl Object {
    pub(super) fn of(schema: &Value) -> Self {
        let field = |(name, field): (&String, &Value)| Field {
            name: name.clone(),
            description: description(field),
            is_required: schema["required"].as_array().is_some_and(|names| names.iter().any(|it| it == name)),
            shape: Shape::of(field),
        };
        let fields = schema["properties"].as_object().into_iter().flatten().map(field).collect();
        Self { description: description(schema), fields }
    }
}

/// The description on one line, and the codes that are known so far.
fn description(schema: &Value) -> String {
    let branches = schema["anyOf"].as_array().into_iter().flatten().chain([schema]);
    let codes = branches.flat_map(|branch| branch["enum"].as_array().into_iter().flatten().chain([&branch["const"]]));
    let codes = Vec::from_iter(codes.filter_map(Value::as_str)).join(", ");
    let codes = if codes.is_empty() { codes } else { format!("Known codes: {codes}.") };
    let text = format!("{} {codes}", schema["description"].as_str().unwrap_or_default());
    Vec::from_iter(text.split_whitespace()).join(" ")
}
