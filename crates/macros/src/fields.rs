//! The fields of the struct, under the names that serde gives them in the body.

use quote::format_ident;
use serde_derive_internals::ast::{self, Container, Data, Style};
use serde_derive_internals::{Ctxt, Derive};
use syn::{DeriveInput, Error, Ident, Result, Token, Type};

use crate::attributes::nearest;

/// One field of an event.
pub(crate) struct Field<'a> {
    pub(crate) ident: &'a Ident,
    pub(crate) ty: &'a Type,
    /// Its name in the JSON body.
    pub(crate) json_name: String,
    pub(crate) personal: bool,
    always_written: bool,
}

pub(crate) fn parse(input: &DeriveInput) -> Result<Vec<Field<'_>>> {
    if !input.generics.params.is_empty() {
        return Err(Error::new_spanned(&input.generics, "an event has one schema: remove its generic parameters"));
    }
    let errors = Ctxt::new();
    let container = Container::from_ast(&errors, input, Derive::Serialize, &format_ident!("__private"));
    // Mistakes in serde's attributes are reported by serde's own macros.
    drop(errors.check());
    let Some(Container { data: Data::Struct(Style::Struct, fields), .. }) = container else {
        let message = "the body of an event is a JSON object: make it a struct with named fields";
        return Err(Error::new(input.ident.span(), message));
    };
    fields.iter().filter_map(|field| Some(parse_one(field.original.ident.as_ref()?, field))).collect()
}

fn parse_one<'a>(ident: &'a Ident, field: &ast::Field<'a>) -> Result<Field<'a>> {
    let mut personal = false;
    for attribute in field.original.attrs.iter().filter(|attribute| attribute.path().is_ident("event")) {
        attribute.parse_nested_meta(|meta| {
            if meta.path.is_ident("key") {
                return Err(meta.error(format!("the key is named on the struct: add `#[event(key = {ident})]` there")));
            }
            if !meta.path.is_ident("personal") || !(meta.input.is_empty() || meta.input.peek(Token![,])) {
                return Err(meta.error("a field takes `#[event(personal)]` only: other attributes go on the struct"));
            }
            if field.attrs.flatten() {
                return Err(meta.error("a flattened field has no name in the body: list its fields in personal.json"));
            }
            personal = true;
            Ok(())
        })?;
    }
    let serde = &field.attrs;
    let left_out = serde.flatten() || serde.skip_serializing() || serde.skip_serializing_if().is_some();
    let json_name = serde.name().serialize_name().value.clone();
    Ok(Field { ident, ty: field.ty, json_name, personal, always_written: !left_out && !is_option(field.ty) })
}

fn is_option(ty: &Type) -> bool {
    matches!(ty, Type::Path(path) if path.path.segments.last().is_some_and(|last| last.ident == "Option"))
}

/// The field that `key` names.
pub(crate) fn key<'a, 'b>(fields: &'a [Field<'b>], key: &Ident) -> Result<&'a Field<'b>> {
    let refused = |message: String| Err(Error::new(key.span(), message));
    match fields.iter().find(|field| field.ident == key) {
        Some(field) if !field.always_written => {
            refused(format!("every event needs its key, and `{key}` may be left out: make it a required field"))
        }
        Some(field) if field.personal => refused(format!(
            "a key is written to headers and logs, and `{key}` is personal: use an identifier as the key"
        )),
        Some(field) => Ok(field),
        None => {
            let names: Vec<String> = fields.iter().map(|field| field.ident.to_string()).collect();
            match nearest(&key.to_string(), names.iter().map(String::as_str)) {
                Some(near) => refused(format!("there is no field `{key}`: did you mean `key = {near}`?")),
                None => refused(format!("there is no field `{key}`: add it, or use one of {}", names.join(", "))),
            }
        }
    }
}
