//! The events that a Rust service has declared, and their schemas.

use std::collections::{HashMap, HashSet};

use envelope::Event;
use jsonschema::Validator;
use sagamesh_contracts::Publishes;
use serde_json::Value;

/// The compiled JSON Schema of one major version of an event.
#[derive(Debug)]
pub struct BodySchema {
    event_type: String,
    /// A schema that does not compile refuses every body.
    validator: Result<Validator, String>,
}

impl BodySchema {
    /// Compiles the schema of `event_type`.
    #[must_use]
    pub fn new(event_type: String, schema: &Value) -> Self {
        let validator = jsonschema::options().should_validate_formats(true).build(schema);
        let validator = validator.map_err(|error| format!("the schema of {event_type}: {error}"));
        Self { event_type, validator }
    }

    /// The error of a schema that does not compile.
    #[must_use]
    pub fn fault(&self) -> Option<&str> {
        self.validator.as_ref().err().map(String::as_str)
    }

    /// The first violation in an encoded body. It names the field and not its value, which may be personal.
    #[must_use]
    pub fn problem(&self, body: &[u8]) -> Option<String> {
        let Ok(validator) = &self.validator else { return self.fault().map(str::to_owned) };
        let body: Value = serde_json::from_slice(body).ok()?;
        let error = validator.validate(&body).err()?;
        let path = error.instance_path().to_string().replace('/', ".");
        Some(format!("the schema of {} refuses this body: body{path}: {}", self.event_type, error.masked()))
    }
}

/// The events of every `publishes![]` of a service. They are found by their names without the domain, which is the service's.
#[derive(Debug, Default)]
pub(crate) struct DeclaredContracts {
    /// The lists of the subscribers, operations, timers and publishers that have one.
    of_emitter: HashMap<&'static str, HashSet<String>>,
    /// For each event, the schema of each major version.
    schemas: HashMap<String, HashMap<u16, BodySchema>>,
}

impl DeclaredContracts {
    /// Adds a list, which belongs to `emitter` or to the service as a whole.
    pub(crate) fn add(&mut self, emitter: Option<&'static str>, publishes: Publishes) {
        let events = publishes.events();
        if let Some(emitter) = emitter.filter(|_| publishes.names().is_some()) {
            let names = events.iter().map(|event| event.entry.event_type.name.clone());
            self.of_emitter.entry(emitter).or_default().extend(names);
        }
        for event in events {
            let event_type = event.entry.event_type;
            let versions = self.schemas.entry(event_type.name.clone()).or_default();
            versions.entry(event_type.major).or_insert_with(|| BodySchema::new(event_type.to_string(), &event.schema));
        }
    }

    /// An emitter without a list may publish any declared event. It may also publish one that implements `Event` by hand, since no
    /// list can name that.
    pub(crate) fn allows<E: Event>(&self, emitter: &str) -> bool {
        match self.of_emitter.get(emitter) {
            Some(events) => events.contains(E::NAME),
            None => self.schemas.contains_key(E::NAME) || E::body_schema().is_none(),
        }
    }

    /// The first violation of this version's schema in a body.
    pub(crate) fn problem(&self, event: &str, major: u16, body: &[u8]) -> Option<String> {
        self.schemas.get(event)?.get(&major)?.problem(body)
    }
}
