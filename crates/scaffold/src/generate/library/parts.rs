//! Adds an event, a subscriber, or the small flow of a new package to a service on a library.

use cli_base::outcome::Failure;
use project::FILE;
use project::language::Language;
use serde_json::{Value, json};

use super::code::{Code, Named, is_identifier};
use super::imports;
use crate::generate::changes::Changes;
use crate::generate::lookup::Source;
use crate::generate::name::Name;
use crate::generate::{fill, template};
use crate::sync::{sample, types};

/// Names that the libraries, or the generated code, give to something else.
const TAKEN: &str = "Effects Event Field Join Path Reply Saga Service Step Tx sagamesh step timedelta";

/// A string that can be a key: its type in Zod, and its type and constraint in Pydantic.
const TEXT_KEY: (&str, &str, &str) =
    ("z.string().regex(/^[!#$&-~]{1,128}$/)", "str", r#"pattern=r"^[!#$&-~]{1,128}$", "#);

impl Code<'_> {
    /// `other` is the schema of an event whose key is copied: the field `key`, or else its own key.
    pub(in crate::generate) fn add_event(
        &self,
        changes: &mut Changes,
        name: &Name,
        other: &Value,
        key: Option<&str>,
    ) -> anyhow::Result<()> {
        let key = key.or(other["x-event"]["key"].as_str()).unwrap_or("id");
        let event = self.event(changes, name, (key, &other["properties"][key]), None)?;
        if self.language == Language::TypeScript {
            self.add(changes, &self.file, &format!("{}.event({});", self.variable()?, event.name()), &[event])?;
        }
        let path = self.relative(&self.events);
        changes.next =
            format!("Next: add its fields in {path}, declare it where it is published, and run `meshctl sync`.");
        Ok(())
    }

    /// Adds an event that has only its key, a field with the type of this schema.
    pub(super) fn event(
        &self,
        changes: &mut Changes,
        name: &Name,
        (key, shape): (&str, &Value),
        role: Option<&str>,
    ) -> anyhow::Result<Named> {
        let camel = name.camel();
        let is_python = self.language == Language::Python;
        if !is_identifier(key) {
            return Err(Failure::usage(format!("{key:?} cannot name a key here: use letters, digits and _")));
        }
        self.check_name(changes, &camel)?;
        self.check_free(changes, &self.events, &camel)?;
        let (zod, pydantic, constraint) = match shape["type"].as_str() {
            Some("string") if shape["format"] != "uuid" => TEXT_KEY,
            Some("integer") => ("z.int()", "int", ""),
            _ => ("z.guid()", "UUID", ""),
        };
        let attribute = self.attribute(key);
        let alias = if attribute == key { String::new() } else { format!("alias=\"{key}\", ") };
        let role = role.map(|role| if is_python { format!(", {role}=True") } else { format!(", {role}: true") });
        let sentence = format!("Published by {}: {}.", self.service.name, name.snake().replace('_', " "));
        let values = [
            ("Event", &*camel),
            ("event", name.snake()),
            ("sentence", &sentence),
            ("role", &role.unwrap_or_default()),
            ("key", key),
            ("attribute", &attribute),
            ("key_type", if is_python { pydantic } else { zod }),
            ("arguments", &(alias + constraint)),
        ];
        self.add(changes, &self.events, &self.snippet("event", &values)?, &[])?;
        Ok(Named { import: camel, file: self.events.clone(), schema: Value::Null, step: None })
    }

    /// Refuses a name that the service's file cannot declare or import.
    pub(super) fn check_name(&self, changes: &Changes, name: &str) -> anyhow::Result<()> {
        let is_keyword = name.starts_with(char::is_lowercase) && types::attribute(name) == format!("{name}_");
        let is_taken = TAKEN.split(' ').chain(self.variable.as_deref()).any(|taken| taken == name);
        if is_taken || is_keyword || ["False", "None", "True"].contains(&name) {
            return Err(Failure::usage(format!("`{name}` has a meaning in the generated code: choose another name")));
        }
        self.check_free(changes, &self.file, name)
    }

    pub(in crate::generate) fn add_subscriber(
        &self,
        changes: &mut Changes,
        name: &Name,
        source: &Source,
    ) -> anyhow::Result<()> {
        let event = self.consumed(changes, source)?;
        let kebab = name.kebab();
        let text = changes.text(&self.file)?;
        if self.language == Language::Python {
            self.check_name(changes, name.snake())?;
        }
        // In Python, the transaction's type comes from the module of the service's adapter.
        let of_library =
            imports::parse(self.language, &text).into_iter().filter(|it| it.module.starts_with("sagamesh."));
        let adapter = of_library.into_iter().find(|it| it.module != "sagamesh.fastapi");
        let is_async = adapter.iter().flat_map(|it| &it.names).any(|name| name.starts_with("Async"));
        let values = [
            ("subscriber", &*kebab),
            ("function", name.snake()),
            ("Event", event.name()),
            ("adapter", adapter.as_ref().map_or("sagamesh.psycopg", |it| &it.module)),
            ("def", if is_async { "async def" } else { "def" }),
            ("Tx", if is_async { "AsyncTx" } else { "Tx" }),
            ("sample", &self.literal(&sample::of(&event.schema), self.indent())),
        ];
        let used = [event.clone()];
        self.add(changes, &self.file, &self.snippet("subscriber", &values)?, &used)?;
        self.add_test(changes, name, &self.snippet("subscriber_test", &values)?, &used, &[self.variable()?]);
        changes.next = format!("Next: write the handler in {}, and run `meshctl dev`.", self.relative(&self.file));
        Ok(())
    }

    /// One level of indentation.
    pub(super) fn indent(&self) -> &'static str {
        if self.language == Language::Python { "    " } else { "  " }
    }

    /// Adds a subscriber that takes a note of `source`. Without one, a request starts the flow, which `demo` sends.
    pub(in crate::generate) fn add_notes(&self, changes: &mut Changes, source: Option<&Source>) -> anyhow::Result<()> {
        let mut note = |name: &str, role| {
            self.event(
                changes,
                &Name::parse_event(name).map_err(Failure::usage)?,
                ("key", &json!({ "type": "string" })),
                role,
            )
        };
        let (cause, taken) = match source {
            None => (note("note_requested", Some("entry"))?, note("note_taken", Some("end"))?),
            Some(source) => {
                let taken = note("note_taken", None)?;
                (self.consumed(changes, source)?, taken)
            }
        };
        let subscriber = self.snippet("notes", &[("Event", cause.name())])?;
        let used = [cause, taken];
        self.add(changes, &self.file, &subscriber, &used)?;
        changes
            .edit(self.file.with_extension("sql"), |text| Ok(text.to_owned() + template!("library/notes.sql.in")))?;
        if source.is_none() {
            self.add(changes, &self.file, &self.snippet("notes_flow", &[])?, &used)?;
            let request = fill(template!("library/demo.toml.in"), &[("service", &self.service.name)]);
            changes.edit(FILE, |text| Ok(text.to_owned() + &request))?;
        }
        let run = if source.is_none() { "meshctl demo" } else { "meshctl dev" };
        changes.next = format!("Next: run `{run}`, and write your handler in {}.", self.relative(&self.file));
        Ok(())
    }
}
