//! Turns the types, bounds and generics of rustdoc's JSON back into Rust.
//!
//! Every function returns `None` if its input mentions a type that no other crate can name.

use serde_json::Value;

use super::names::{Crate, Names, kind, list, text};

/// The context in which syntax is rendered.
#[derive(Clone, Copy)]
pub(super) struct Syntax<'a> {
    pub(super) names: &'a Names<'a>,
    pub(super) krate: &'a Crate,
    /// The text to write for `Self`.
    pub(super) this: &'a str,
    /// The text to write for an elided lifetime.
    pub(super) elided: &'a str,
}

/// Generic parameters and their bounds.
#[derive(Debug, Clone, Default)]
pub(super) struct Generics {
    pub(super) lifetimes: Vec<String>,
    /// Types and constants, as they are declared.
    pub(super) declared: Vec<String>,
    /// Types and constants, as they are used.
    pub(super) used: Vec<String>,
    pub(super) predicates: Vec<String>,
}

impl Generics {
    /// `<'a, T: Bound>`
    pub(super) fn parameters(&self) -> String {
        angled(&[&self.lifetimes[..], &self.declared].concat())
    }

    /// `<'a, T>`
    pub(super) fn arguments(&self) -> String {
        angled(&[&self.lifetimes[..], &self.used].concat())
    }

    pub(super) fn where_clause(&self) -> String {
        if self.predicates.is_empty() { String::new() } else { format!(" where {}", self.predicates.join(", ")) }
    }

    pub(super) fn and(mut self, other: &Self) -> Self {
        self.lifetimes.extend_from_slice(&other.lifetimes);
        self.declared.extend_from_slice(&other.declared);
        self.used.extend_from_slice(&other.used);
        self.predicates.extend_from_slice(&other.predicates);
        self
    }
}

impl Syntax<'_> {
    pub(super) fn ty(self, ty: &Value) -> Option<String> {
        Some(match kind(ty) {
            ("resolved_path", path) => self.path(path, &[])?,
            ("generic", name) if name == "Self" => self.this.to_owned(),
            ("primitive", name) if name == "never" => "!".to_owned(),
            ("generic" | "primitive", name) => text(name).to_owned(),
            ("tuple", members) => tuple(&self.types(members)?),
            ("slice", element) => format!("[{}]", self.ty(element)?),
            ("array", array) => format!("[{}; {}]", self.ty(&array["type"])?, text(&array["len"])),
            ("impl_trait", bounds) => format!("impl {}", self.bounds(bounds)?),
            ("borrowed_ref", reference) => self.reference(reference)?,
            ("dyn_trait", object) => {
                let mut bounds = all(&object["traits"], |bound| self.trait_bound(bound))?;
                bounds.extend(object["lifetime"].as_str().map(str::to_owned));
                format!("dyn {}", bounds.join(" + "))
            }
            ("function_pointer", function) => {
                let inner = Self { elided: "'_", ..self };
                let inputs = all(&function["sig"]["inputs"], |input| inner.ty(&input[1]))?;
                format!("fn({}){}", inputs.join(", "), inner.output(&function["sig"]["output"])?)
            }
            ("qualified_path", path) => match self.ty(&path["self_type"])? {
                owner if kind(&path["self_type"]).0 == "generic" && !owner.contains("::") => {
                    format!("{owner}::{}", text(&path["name"]))
                }
                owner => format!("<{owner} as {}>::{}", self.path(&path["trait"], &[])?, text(&path["name"])),
            },
            _ => return None,
        })
    }

    fn types(self, types: &Value) -> Option<Vec<String>> {
        all(types, |ty| self.ty(ty))
    }

    fn reference(self, reference: &Value) -> Option<String> {
        let lifetime = self.lifetime(&reference["lifetime"]);
        let lifetime = if lifetime == "'_" { String::new() } else { format!("{lifetime} ") };
        let mutable = if reference["is_mutable"] == true { "mut " } else { "" };
        Some(match self.ty(&reference["type"])? {
            bounds if bounds.contains(" + ") => format!("&{lifetime}{mutable}({bounds})"),
            target => format!("&{lifetime}{mutable}{target}"),
        })
    }

    fn lifetime(self, lifetime: &Value) -> String {
        lifetime.as_str().filter(|name| *name != "'_").unwrap_or(self.elided).to_owned()
    }

    /// ` -> T`, or nothing.
    pub(super) fn output(self, output: &Value) -> Option<String> {
        Some(if output.is_null() { String::new() } else { format!(" -> {}", self.ty(output)?) })
    }

    /// A type or a trait with its arguments, and `more` after them.
    pub(super) fn path(self, path: &Value, more: &[String]) -> Option<String> {
        let name = self.names.of(self.krate, &path["id"])?;
        let (style, arguments) = kind(&path["args"]);
        if style == "parenthesized" {
            let inner = Self { elided: "'_", ..self };
            return Some(format!(
                "{name}({}){}",
                inner.types(&arguments["inputs"])?.join(", "),
                inner.output(&arguments["output"])?
            ));
        }
        let given = all(&arguments["args"], |argument| match kind(argument) {
            ("lifetime", lifetime) => Some(self.lifetime(lifetime)),
            ("type", ty) => self.ty(ty),
            (_, constant) => constant["expr"].as_str().map(str::to_owned),
        })?;
        let constraints = all(&arguments["constraints"], |constraint| match kind(&constraint["binding"]) {
            ("equality", term) => Some(format!("{} = {}", text(&constraint["name"]), self.ty(&term["type"])?)),
            (_, bounds) => Some(format!("{}: {}", text(&constraint["name"]), self.bounds(bounds)?)),
        })?;
        Some(name + &angled(&[&given[..], &constraints, more].concat()))
    }

    /// `A + B + 'a`
    pub(super) fn bounds(self, bounds: &Value) -> Option<String> {
        let written = all(bounds, |bound| match kind(bound) {
            ("trait_bound", bound) => self.trait_bound(bound),
            ("outlives", lifetime) => Some(self.lifetime(lifetime)),
            (_, captured) => {
                Some(format!("use<{}>", all(captured, |name| Some(text(kind(name).1).to_owned()))?.join(", ")))
            }
        })?;
        Some(written.join(" + "))
    }

    fn trait_bound(self, bound: &Value) -> Option<String> {
        let maybe = if bound["modifier"] == "maybe" { "?" } else { "" };
        Some(format!("{}{maybe}{}", binder(&bound["generic_params"]), self.path(&bound["trait"], &[])?))
    }

    pub(super) fn generics(self, generics: &Value) -> Option<Generics> {
        let mut written = Generics::default();
        for parameter in list(&generics["params"]) {
            let name = text(&parameter["name"]).to_owned();
            let declared = match kind(&parameter["kind"]) {
                ("lifetime", lifetime) => {
                    written
                        .predicates
                        .extend(list(&lifetime["outlives"]).iter().map(|other| format!("{name}: {}", text(other))));
                    written.lifetimes.push(name);
                    continue;
                }
                // An `impl Trait` among the arguments.
                ("type", ty) if ty["is_synthetic"] == true => continue,
                ("type", ty) if list(&ty["bounds"]).is_empty() => name.clone(),
                ("type", ty) => format!("{name}: {}", self.bounds(&ty["bounds"])?),
                (_, constant) => format!("const {name}: {}", self.ty(&constant["type"])?),
            };
            written.declared.push(declared);
            written.used.push(name);
        }
        let predicates = list(&generics["where_predicates"]);
        for predicate in predicates.iter().filter_map(|predicate| predicate.get("lifetime_predicate")) {
            let outlived: Vec<_> = list(&predicate["outlives"]).iter().map(text).collect();
            written.predicates.push(format!("{}: {}", text(&predicate["lifetime"]), outlived.join(" + ")));
        }
        for predicate in predicates.iter().filter_map(|predicate| predicate.get("bound_predicate")) {
            let (ty, bounds) = (self.ty(&predicate["type"])?, self.bounds(&predicate["bounds"])?);
            written.predicates.push(format!("{}{ty}: {bounds}", binder(&predicate["generic_params"])));
        }
        Some(written)
    }
}

/// `for<'a> `, or nothing.
fn binder(parameters: &Value) -> String {
    let names: Vec<&str> = list(parameters).iter().map(|parameter| text(&parameter["name"])).collect();
    if names.is_empty() { String::new() } else { format!("for<{}> ", names.join(", ")) }
}

pub(super) fn all(values: &Value, write: impl FnMut(&Value) -> Option<String>) -> Option<Vec<String>> {
    list(values).iter().map(write).collect()
}

pub(super) fn angled(parts: &[String]) -> String {
    if parts.is_empty() { String::new() } else { format!("<{}>", parts.join(", ")) }
}

pub(super) fn tuple(parts: &[String]) -> String {
    format!("({}{})", parts.join(", "), if parts.len() == 1 { "," } else { "" })
}
