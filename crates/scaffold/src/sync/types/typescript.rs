//! Writes events as declarations with Zod types.

use super::shape::{Field, Object, Shape};
use super::{Declaration, quoted};

pub(super) fn module(head: &str, declarations: &[Declaration<'_>]) -> String {
    if declarations.is_empty() {
        return format!("// {head}\nexport {{}};\n");
    }
    let declarations: String = declarations.iter().map(declaration).collect();
    format!("// {head}\nimport {{ event }} from \"sagamesh\";\nimport {{ z }} from \"zod\";\n{declarations}")
}

fn declaration(Declaration { name, event_type, key, body }: &Declaration<'_>) -> String {
    format!(
        "\n{}export const {name} = event(\n  {},\n  {},\n  {{ key: {}, major: {} }},\n);\n\
         export type {name} = z.infer<typeof {name}.schema>;\n",
        comment(&body.description, ""),
        quoted(&event_type.qualified_name()),
        object(body, "  "),
        quoted(key),
        event_type.major,
    )
}

fn object(object: &Object, indent: &str) -> String {
    let inner = format!("{indent}  ");
    let field = |Field { name, description, is_required, shape }: &Field| {
        let is_plain = name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        let name = if is_plain { name.clone() } else { quoted(name) };
        let optional = if *is_required { "" } else { ".optional()" };
        format!("{}{inner}{name}: {}{optional},\n", comment(description, &inner), zod(shape, &inner))
    };
    format!("z.object({{\n{}{indent}}})", String::from_iter(object.fields.iter().map(field)))
}

fn zod(shape: &Shape, indent: &str) -> String {
    match shape {
        Shape::Text => "z.string()".to_owned(),
        // `z.uuid()` refuses the ids that have no version.
        Shape::Uuid => "z.guid()".to_owned(),
        Shape::DateTime => "z.iso.datetime({ offset: true })".to_owned(),
        Shape::Date => "z.iso.date()".to_owned(),
        Shape::Integer => "z.int()".to_owned(),
        Shape::Number => "z.number()".to_owned(),
        Shape::Boolean => "z.boolean()".to_owned(),
        Shape::List(item) => format!("z.array({})", zod(item, indent)),
        Shape::Map(value) => format!("z.record(z.string(), {})", zod(value, indent)),
        Shape::Object(inner) => object(inner, indent),
        Shape::Unknown => "z.unknown()".to_owned(),
    }
}

fn comment(text: &str, indent: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{indent}/** {} */\n", text.replace("*/", "*\\/")) }
}
