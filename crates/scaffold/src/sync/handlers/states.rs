//! Generates `states.lock.json`, and finds the edits of a saga's state that would turn its events into dead letters.
//!
//! States are kept for ever, and during a rollout each build reads what the other has stored. So the schema of a version never
//! changes, and the code has to read every version that may be stored.

use std::collections::BTreeMap;

use project::contracts::compatible;
use project::language::Language;
use project::{Project, Service};
use sagamesh_contracts::description::{ServiceDescription, StateDescription};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::sync::catalogue::entry_path;
use crate::sync::library::{schema, spelling};
use crate::sync::plan::Plan;

const LOCK: &str = "states.lock.json";

/// By service and saga. It keeps a removed saga, whose states stay too.
type Lock = BTreeMap<String, BTreeMap<String, State>>;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct State {
    version: u16,
    /// The oldest version from which upcasts lead to `version`.
    oldest_version: u16,
    schema: Value,
}

/// Compares the code with the lock, and updates the entries of the states that pass. Returns a refusal for each other state.
pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    replace: &[String],
) -> anyhow::Result<Vec<String>> {
    let path = project.contracts.join(LOCK);
    let mut lock: Lock = plan.json(&path)?.unwrap_or_default();
    let catalogue = plan.files_below(&project.contracts.join("catalogue"))?;
    lock.retain(|service, _| catalogue.contains(&entry_path(project, service)));
    let mut refusals = Vec::new();
    for described in services {
        let service = project.service(&described.service)?;
        let states = lock.entry(service.name.clone()).or_default();
        states.retain(|saga, _| !replace.contains(&format!("{}/{saga}", service.name)));
        for state in &described.states {
            let mut code = State::of(state);
            if let Some(locked) = states.get(&state.saga) {
                if let Some(refusal) = refusal(service, &state.saga, locked, &code) {
                    refusals.push(refusal);
                    continue;
                }
                // A new comment or a new version of Zod or Pydantic leaves the file as it is.
                if code.version == locked.version {
                    code.schema.clone_from(&locked.schema);
                }
            }
            states.insert(state.saga.clone(), code);
        }
    }
    lock.retain(|_, states| !states.is_empty());
    if lock.is_empty() {
        plan.remove(path);
    } else {
        plan.set_json(path, &lock)?;
    }
    Ok(refusals)
}

impl State {
    fn of(described: &StateDescription) -> Self {
        let upcast = (1..described.version).rev().take_while(|older| described.upcasts.contains(older));
        let mut schema = described.schema.clone();
        require_defaults(&mut schema);
        Self {
            version: described.version,
            oldest_version: upcast.last().unwrap_or(described.version),
            schema: schema::normalised(&schema),
        }
    }
}

/// Makes the fields with a default required, because a stored state has them. Otherwise they would look like nullable ones.
fn require_defaults(schema: &mut Value) {
    let fields = schema["properties"].as_object().into_iter().flatten();
    let mut required = schema["required"].as_array().cloned().unwrap_or_default();
    let count = required.len();
    for (name, _) in fields.filter(|(_, field)| field.get("default").is_some()) {
        if !required.contains(&json!(name)) {
            required.push(json!(name));
        }
    }
    if required.len() > count {
        schema["required"] = required.into();
    }
    match schema {
        Value::Object(members) => members.values_mut().for_each(require_defaults),
        Value::Array(items) => items.iter_mut().for_each(require_defaults),
        _ => {}
    }
}

/// Three lines: the harm, the safe way, and how to insist.
fn refusal(service: &Service, saga: &str, locked: &State, code: &State) -> Option<String> {
    let (harm, remedy) = if code.version < locked.version {
        let harm = format!("goes back from version {} to {}", locked.version, code.version);
        (harm, next_version(service, locked.version))
    } else if code.oldest_version > locked.oldest_version {
        let missing = code.oldest_version - 1;
        (format!("has no upcast from version {missing}"), format!("Add one: `{}`", upcast(service, missing)))
    } else if code.version == locked.version
        && let changes @ [_, ..] = &changes(&locked.schema, &code.schema)[..]
    {
        (
            format!("has changed within version {}: {}", code.version, changes.join("; ")),
            next_version(service, code.version),
        )
    } else {
        return None;
    };
    let service = &service.name;
    Some(format!(
        "  {service}: the state of the saga `{saga}` {harm}. A build that cannot read a stored state makes dead letters of its events.\n    \
         {remedy}.\n    \
         If `{saga}` was never deployed, or has no such state, run `meshctl sync --replace {service}/{saga}`."
    ))
}

/// Unlike an event's revision, a state may not even gain an optional field, which an old replica would drop when it saves the state.
fn changes(locked: &Value, code: &Value) -> Vec<String> {
    let mut code = code.clone();
    spelling::keep_released(&mut code, locked);
    let added = compatible::absent(&code, locked).into_iter().map(|path| format!("{path} was added"));
    let changes = compatible::problems(locked, &code).into_iter().chain(added);
    changes
        .map(|change| change.replacen("body", "state", 1).replace("was added and is required", "was added"))
        .collect()
}

fn next_version(service: &Service, version: u16) -> String {
    let next = u32::from(version) + 1;
    let assignment = match Language::of_service(service) {
        Some(Language::Python) => "=",
        Some(Language::TypeScript) => ": ",
        None => " = ",
    };
    format!(
        "Raise the version, and convert the stored states: `version{assignment}{next}, {}`",
        upcast(service, version)
    )
}

fn upcast(service: &Service, from: u16) -> String {
    match Language::of_service(service) {
        Some(Language::Python) => format!("upcasts={{{from}: ...}}"),
        Some(Language::TypeScript) => format!("upcasts: {{ {from}: ... }}"),
        None => format!("upcast(from = {from}, with = ...)"),
    }
}
