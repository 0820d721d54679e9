//! Decides whether a fault that a library has found in a type refuses the sync. Does no I/O.
//!
//! A type that is new is refused. One that an earlier sync has accepted may be deployed, and gets a warning.

use std::fmt;

use project::contracts::folder::ContractFolder;
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Problem {
    /// The type of an event, or a table of `subscribers.toml`, such as `sagas.trip`.
    pub(super) of: String,
    /// A path such as `lines[0].price`, or nothing for the whole type.
    pub(super) field: String,
    /// The fault and its remedy.
    pub(super) detail: String,
    /// The type works for the usual values.
    pub(super) advice: bool,
}

/// The files of the earlier syncs.
pub(super) struct Earlier<'a> {
    /// The schemas, without those that are being redrafted.
    pub(super) folder: &'a ContractFolder,
    /// The service's `subscribers.toml`.
    pub(super) declared: toml::Table,
}

impl Earlier<'_> {
    /// The newest locked schema of a type.
    pub(super) fn released(&self, event_type: &str) -> Option<&Value> {
        let mut files = self.folder.schemas.iter().rev();
        let file = files.find(|file| file.type_name() == event_type && self.folder.locked.contains_key(&file.name));
        file.map(|file| &file.schema)
    }

    /// Whether the place of a problem was there already. `schema` is the one that its event has now.
    pub(super) fn has(&self, problem: &Problem, schema: Option<&Value>) -> bool {
        let Some(schema) = schema else {
            let (kind, name) = problem.of.split_once('.').unwrap_or_default();
            return self.declared.get(kind).is_some_and(|tables| tables.get(name).is_some());
        };
        let field = problem.field.split(['.', '[']).next().unwrap_or_default();
        let has_field = |schema: &Value| schema["properties"].get(field).is_some();
        let mut files = self.folder.schemas.iter().filter(|file| file.type_name() == problem.of);
        files.any(|file| has_field(&file.schema) || !has_field(schema))
    }
}

/// Returns the warnings, or the refusal. Advice is given once, when `is_old` does not hold yet.
pub(super) fn judge(problems: &[Problem], is_old: impl Fn(&Problem) -> bool) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    let mut refused = Vec::new();
    for problem in problems {
        match (problem.advice, is_old(problem)) {
            (false, false) => refused.push(problem.to_string()),
            (false, true) | (true, false) => warnings.push(problem.to_string()),
            (true, true) => {}
        }
    }
    if refused.is_empty() { Ok(warnings) } else { Err(format!("a type cannot work:\n  {}", refused.join("\n  "))) }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { of, field, detail, .. } = self;
        if field.is_empty() { write!(f, "{of} {detail}") } else { write!(f, "{of}: `{field}` {detail}") }
    }
}
