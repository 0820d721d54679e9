//! Writes events as Pydantic models.

use std::collections::BTreeSet;

use heck::{ToSnakeCase, ToUpperCamelCase};

use super::shape::{Field, Object, Shape};
use super::{Declaration, RESERVED, quoted, unique};

/// Python's keywords, the types that annotations name, and the attributes of a model.
const TAKEN: &str = "and as assert async await break class continue def del elif else except finally for from global if import \
    in is lambda nonlocal not or pass raise return try while with yield bool date dict float int list str construct copy from_orm \
    json mro parse_file parse_obj parse_raw schema schema_json self update_forward_refs validate";

/// In the order of their lines.
const MODULES: [&str; 5] = ["datetime", "typing", "uuid", "pydantic", "sagamesh"];

#[derive(Default)]
struct Module {
    /// A module, and a name from it.
    imports: BTreeSet<(&'static str, &'static str)>,
    names: BTreeSet<String>,
    classes: String,
}

pub(super) fn module(head: &str, declarations: &[Declaration<'_>]) -> String {
    let mut module = Module::default();
    module.names.extend(declarations.iter().map(|it| it.name.clone()).chain(RESERVED.map(str::to_owned)));
    for Declaration { name, event_type, key, body } in declarations {
        let base = module.import("sagamesh", "Event");
        let major = event_type.major;
        let [service, event, key] = [event_type.domain.as_str(), event_type.name.as_str(), key].map(quoted);
        module.class(name, &format!("{base}, service={service}, name={event}, key={key}, major={major}"), body);
    }
    let line = |from: &&str| {
        let names = Vec::from_iter(module.imports.iter().filter(|(it, _)| it == from).map(|(_, name)| *name));
        (!names.is_empty()).then(|| format!("\nfrom {from} import {}", names.join(", ")))
    };
    let imports: String = MODULES.iter().filter_map(line).collect();
    format!(
        "\"\"\"{head}\"\"\"\n{imports}{}",
        if imports.is_empty() { imports.clone() } else { "\n".to_owned() + &module.classes }
    )
}

impl Module {
    fn import(&mut self, from: &'static str, name: &'static str) -> String {
        self.imports.insert((from, name));
        name.to_owned()
    }

    /// Adds a class, after those of the objects inside it.
    fn class(&mut self, name: &str, bases: &str, object: &Object) {
        // A field whose name is usable keeps it, whichever other would be respelled to the same.
        let mut attributes = BTreeSet::from_iter(object.fields.iter().map(|field| field.name.clone()));
        let fields: String = object.fields.iter().map(|field| self.field(name, field, &mut attributes)).collect();
        let description = if object.description.is_empty() { name } else { &object.description };
        self.classes += &format!("\n\nclass {name}({bases}):\n    \"\"{}\"\"\n", quoted(description));
        self.classes += &if fields.is_empty() { fields } else { format!("\n{fields}") };
    }

    fn field(&mut self, class: &str, field: &Field, attributes: &mut BTreeSet<String>) -> String {
        let Field { name, description, is_required, shape } = field;
        let respelled = attribute(name);
        let attribute = if respelled == *name { respelled } else { unique(respelled, attributes) };
        let inner: String = attribute.to_upper_camel_case();
        let kind = self.annotation(&format!("{class}{inner}"), shape) + if *is_required { "" } else { " | None" };
        let arguments = [
            (!is_required).then(|| "default=None".to_owned()),
            (attribute != *name).then(|| format!("alias={}", quoted(name))),
            (!description.is_empty()).then(|| format!("description={}", quoted(description))),
        ];
        let arguments = Vec::from_iter(arguments.into_iter().flatten()).join(", ");
        if arguments.is_empty() {
            return format!("    {attribute}: {kind}\n");
        }
        format!("    {attribute}: {kind} = {}({arguments})\n", self.import("pydantic", "Field"))
    }

    /// `class` names the model that an object gets.
    fn annotation(&mut self, class: &str, shape: &Shape) -> String {
        match shape {
            Shape::Text => "str".to_owned(),
            Shape::Uuid => self.import("uuid", "UUID"),
            Shape::DateTime => self.import("pydantic", "AwareDatetime"),
            Shape::Date => self.import("datetime", "date"),
            Shape::Integer => "int".to_owned(),
            Shape::Number => "float".to_owned(),
            Shape::Boolean => "bool".to_owned(),
            Shape::List(item) => format!("list[{}]", self.annotation(class, item)),
            Shape::Map(value) => format!("dict[str, {}]", self.annotation(class, value)),
            Shape::Object(object) => {
                let name = unique(class.to_owned(), &mut self.names);
                let base = self.import("sagamesh", "Model");
                self.class(&name, &base, object);
                name
            }
            Shape::Unknown => self.import("typing", "Any"),
        }
    }
}

/// The attribute for a field: its name in JSON, if a model can have that.
pub(crate) fn attribute(name: &str) -> String {
    let is_identifier = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_lowercase())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
    };
    let plain =
        if is_identifier(name) { name.to_owned() } else { name.to_snake_case().replace(|it: char| !it.is_ascii(), "") };
    if !is_identifier(&plain) || plain.starts_with("model_") {
        format!("field_{plain}")
    } else if TAKEN.split(' ').any(|taken| taken == plain) {
        plain + "_"
    } else {
        plain
    }
}
