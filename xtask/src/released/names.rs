//! Resolves the items in rustdoc's JSON to the public paths by which other crates name them.

use std::collections::{BTreeMap, VecDeque};

use serde_json::Value;

/// Rustdoc identifies a foreign item by its defining module. Most are exported from their crate's root, or from a top-level
/// module in the case of `std`; these are the exceptions.
const FOREIGN: [(&str, &str); 16] = [
    ("async_nats::jetstream", "async_nats::jetstream"),
    ("axum::routing", "axum::routing"),
    ("axum_core::extract", "axum::extract"),
    ("axum_core::response", "axum::response"),
    ("clap_builder::builder", "clap::builder"),
    ("clap_builder", "clap"),
    ("cli_base::outcome", "meshctl::outcome"),
    ("http::request::Parts", "axum::http::request"),
    ("http::", "axum::http"),
    ("serde_core::de", "serde::de"),
    ("sqlx_core::migrate", "sqlx::migrate"),
    ("sqlx_postgres", "sqlx::postgres"),
    ("tokio_util::task", "tokio_util::task"),
    ("tracing_subscriber::filter", "tracing_subscriber::filter"),
    ("tracing_subscriber::util", "tracing_subscriber::util"),
    ("utoipa::openapi", "utoipa::openapi"),
];

/// Names that need no path.
const PRELUDE: &str =
    "AsRef Box Clone Copy Default Eq From Into Option Ord PartialEq PartialOrd Send String Sync Unpin Vec";

/// The documentation of one crate.
pub(super) struct Crate {
    pub(super) name: String,
    json: Value,
}

/// One public path.
pub(super) struct Export<'a> {
    pub(super) path: String,
    /// Null for an item of another crate.
    pub(super) item: &'a Value,
    /// Whether it exists only with a Cargo feature.
    pub(super) is_optional: bool,
}

impl Crate {
    pub(super) fn new(name: &str, json: Value) -> Self {
        Self { name: name.to_owned(), json }
    }

    pub(super) fn item(&self, id: &Value) -> &Value {
        &self.json["index"][id.to_string()]
    }

    /// The items with these ids.
    pub(super) fn items<'a>(&'a self, ids: &'a Value) -> impl Iterator<Item = &'a Value> {
        list(ids).iter().map(|id| self.item(id))
    }

    /// The `impl` blocks of the crate, including the auto traits of its types and excluding blanket implementations.
    pub(super) fn impls(&self) -> impl Iterator<Item = &Value> {
        let items = self.json["index"].as_object().into_iter().flat_map(|index| index.values());
        items
            .filter(|item| item["crate_id"] == 0 && kind(&item["inner"]).0 == "impl")
            .filter(|item| item["inner"]["impl"]["blanket_impl"].is_null())
    }

    /// Every public path, the shortest first.
    pub(super) fn exports(&self) -> Vec<Export<'_>> {
        let mut exports = Vec::new();
        let mut modules = VecDeque::from([(self.name.clone(), self.item(&self.json["root"]), false)]);
        while let Some((prefix, module, is_optional)) = modules.pop_front() {
            for entry in self.items(&module["inner"]["module"]["items"]) {
                let import = &entry["inner"]["use"];
                let (name, item) = if import.is_null() {
                    (&entry["name"], entry)
                } else {
                    (&import["name"], self.item(&import["id"]))
                };
                let is_optional = is_optional || needs_feature(entry);
                if import["is_glob"] == true {
                    modules.push_back((prefix.clone(), item, is_optional));
                } else if let Some(name) = name.as_str() {
                    let path = format!("{prefix}::{name}");
                    if kind(&item["inner"]).0 == "module" {
                        modules.push_back((path.clone(), item, is_optional));
                    }
                    exports.push(Export { path, item, is_optional });
                }
            }
        }
        exports
    }

    /// Where an item is defined, private modules included.
    fn definition(&self, id: &Value) -> Vec<&str> {
        list(&self.json["paths"][id.to_string()]["path"]).iter().map(text).collect()
    }
}

/// The public names of the types and traits of a set of crates.
pub(super) struct Names<'a> {
    crates: &'a [Crate],
    /// The shortest public path, by the path of the definition.
    public: BTreeMap<Vec<&'a str>, String>,
}

impl<'a> Names<'a> {
    pub(super) fn new(crates: &'a [Crate]) -> Self {
        let mut public = BTreeMap::new();
        for krate in crates {
            for export in krate.exports().into_iter().filter(|export| !export.item.is_null()) {
                public.entry(krate.definition(&export.item["id"])).or_insert(export.path);
            }
        }
        Self { crates, public }
    }

    /// The path of a type or trait that `krate` mentions. `None` if no other crate can name it.
    pub(super) fn of(&self, krate: &Crate, id: &Value) -> Option<String> {
        let definition = krate.definition(id);
        let (owner, name) = (*definition.first()?, *definition.last()?);
        if self.crates.iter().any(|ours| ours.name == owner) {
            return self.public.get(&definition).cloned();
        }
        let defined = definition.join("::");
        let is_std = ["core", "alloc", "std"].contains(&owner);
        if is_std && (PRELUDE.split(' ').any(|known| known == name) || defined == "core::result::Result") {
            return Some(name.to_owned());
        }
        let module = match FOREIGN.iter().find(|(prefix, _)| defined.starts_with(prefix)) {
            Some((_, module)) => (*module).to_owned(),
            None if is_std => format!("std::{}", definition.get(1)?),
            None => owner.trim_end_matches("_core").to_owned(),
        };
        Some(format!("{module}::{name}"))
    }
}

/// Whether an item has a `cfg` attribute that names a feature.
pub(super) fn needs_feature(item: &Value) -> bool {
    list(&item["attrs"]).iter().any(|attribute| text(&attribute["other"]).contains("feature"))
}

/// The variant of one of rustdoc's enums, and its content.
pub(super) fn kind(value: &Value) -> (&str, &Value) {
    let tagged = value.as_object().and_then(|object| object.iter().next());
    tagged.map_or((text(value), &Value::Null), |(name, content)| (name, content))
}

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
