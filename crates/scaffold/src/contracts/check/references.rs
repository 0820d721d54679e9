//! Finds unknown keys, and names that refer to nothing, in the contract files that users write.

use std::collections::BTreeSet;

use cli_base::names::{advice, nearest};
use project::contracts::files::{ContractFiles, PERSONAL};
use project::contracts::folder::{ContractFolder, SchemaFile};
use sagamesh_contracts::Roles;
use serde_json::Value;

use super::keywords;
use crate::graph::Finding;

const KEY: &str = "unknown-key";
const NAME: &str = "unknown-name";

const EVENT_KEYS: [&str; 6] = ["type", "publisher", "key", "outcome", "undone_by", "personal"];
const OUTCOMES: [&str; 6] = ["entry", "note", "effect", "failure", "undo", "end"];

/// Shorter names often differ in one letter by chance, as `name` and `game` do.
const MISSPELLING_LEN_MIN: usize = 5;

#[derive(Clone)]
struct Problem {
    rule: &'static str,
    /// A JSON Pointer into the schema.
    pointer: String,
    message: String,
}

impl Problem {
    fn new(rule: &'static str, pointer: String, message: String) -> Self {
        Self { rule, pointer, message }
    }
}

/// Checks the newest revision of each schema, since a mistake in a released one is corrected by the next.
pub(crate) fn schemas(files: &ContractFiles, folder: &ContractFolder) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in newest(folder) {
        for Problem { rule, pointer, message } in [about(file, folder), words(&file.schema)].concat() {
            let detail = files.at(&format!("schemas/{}", file.name), &pointer, &message);
            findings.push(Finding::error(rule, &file.name, detail));
        }
    }
    findings
}

/// Checks the keywords of the needs: a misspelt one would hold the publisher to nothing.
pub(crate) fn needs(files: &ContractFiles, folder: &ContractFolder) -> Vec<Finding> {
    let paths = folder.catalogue.services.iter().flat_map(|entry| entry.needs.values());
    let mut findings = Vec::new();
    for (path, (.., need)) in paths.zip(&folder.needs) {
        for (pointer, schema) in subschemas(need) {
            let is_unknown =
                |key: &&String| keywords::meant(key).is_some() || !(keywords::is_keyword(key) || key.starts_with("x-"));
            for key in keys(schema).filter(is_unknown) {
                let advice = keywords::meant(key).map_or("remove it".to_owned(), |it| format!("did you mean `{it}`?"));
                let detail = files.at(path, &format!("{pointer}/{key}"), &format!("unknown keyword `{key}`: {advice}"));
                findings.push(Finding::error(KEY, path, detail));
            }
        }
    }
    findings
}

/// Compares `personal.json` with the fields in `folders`. `masked` are the names that it will list, and `of_code`
/// those that a service's code declares.
pub(crate) fn personal(
    files: &ContractFiles,
    folders: &[ContractFolder],
    masked: &[String],
    of_code: &[&String],
) -> anyhow::Result<Vec<Finding>> {
    let listed = files.personal_fields()?;
    let schemas = folders.iter().flat_map(|folder| &folder.schemas).map(|file| &file.schema);
    let needs = folders.iter().flat_map(|folder| &folder.needs).map(|(.., need)| need);
    let known: BTreeSet<&str> = schemas.chain(needs).flat_map(fields).collect();
    let mut findings = Vec::new();
    for (index, name) in listed.iter().enumerate() {
        if known.contains(name.as_str()) || of_code.contains(&name) {
            continue;
        }
        let at = |problem: String| files.at(PERSONAL, &format!("/fields/{index}"), &problem);
        let meant = name.rsplit('.').next().and_then(|last| nearest(last, known.iter().copied()));
        let meant =
            meant.filter(|meant| name.len() >= MISSPELLING_LEN_MIN && masked.iter().all(|other| other != meant));
        findings.push(match meant {
            Some(meant) => {
                Finding::error(NAME, PERSONAL, at(format!("no event has a field `{name}`: did you mean `{meant}`?")))
            }
            None => {
                let problem =
                    format!("no schema has a field `{name}`: keep it only if a request, state or old event has");
                Finding::warning(NAME, PERSONAL, at(problem))
            }
        });
    }
    Ok(findings)
}

/// Finds the personal fields of schemas that `personal.json` lacks, since only that file makes tools mask them.
pub(crate) fn unlisted(files: &ContractFiles, folder: &ContractFolder) -> anyhow::Result<Vec<Finding>> {
    let listed = files.personal_fields()?;
    let mut findings = Vec::new();
    for file in newest(folder) {
        for (pointer, name) in names(&file.schema, "/x-event/personal") {
            if fields(&file.schema).contains(name) && listed.iter().all(|other| other != name) {
                let problem = format!("`{name}` is personal, and {PERSONAL} lacks it: run `meshctl sync`");
                let detail = files.at(&format!("schemas/{}", file.name), &pointer, &problem);
                findings.push(Finding::error("unsynced", &file.name, detail));
            }
        }
    }
    Ok(findings)
}

fn newest(folder: &ContractFolder) -> impl Iterator<Item = &SchemaFile> {
    folder.events().into_iter().filter_map(|(event, major)| folder.newest(event, major))
}

/// Checks the keyword `x-event`.
fn about(file: &SchemaFile, folder: &ContractFolder) -> Vec<Problem> {
    let about = &file.schema["x-event"];
    let mut problems = Vec::new();
    for key in keys(about).filter(|key| !EVENT_KEYS.contains(&key.as_str())) {
        problems.push(Problem::new(
            KEY,
            format!("/x-event/{key}"),
            format!("x-event has no key `{key}`: {}", about_advice(key, EVENT_KEYS)),
        ));
    }
    for (key, example) in [("outcome", "note"), ("personal", "email")] {
        if about.get(key).is_some_and(|list| !list.as_array().is_some_and(|all| all.iter().all(Value::is_string))) {
            problems.push(Problem::new(
                NAME,
                format!("/x-event/{key}"),
                format!("write x-event.{key} as a list, such as [{example:?}]"),
            ));
        }
    }
    for (pointer, role) in names(&file.schema, "/x-event/outcome").filter(|(_, role)| !OUTCOMES.contains(role)) {
        problems.push(Problem::new(NAME, pointer, format!("`{role}` is no outcome: {}", about_advice(role, OUTCOMES))));
    }
    // A stream may still hold the fields of older versions.
    let versions = folder.schemas.iter().filter(|other| other.event == file.event);
    let known: BTreeSet<&str> = versions.flat_map(|other| fields(&other.schema)).collect();
    let has_unlisted_fields =
        subschemas(&file.schema).iter().any(|(_, it)| it["type"] == "object" && it["properties"].is_null());
    for (pointer, name) in names(&file.schema, "/x-event/personal").filter(|(_, name)| !known.contains(name)) {
        let last = name.rsplit('.').next().unwrap_or(name);
        if !has_unlisted_fields || nearest(last, known.iter().copied()).is_some() {
            let advice = advice(last, known.iter().copied());
            problems.push(Problem::new(
                NAME,
                pointer,
                format!("x-event.personal names `{name}`, which is no field: {advice}"),
            ));
        }
    }
    if !about["undone_by"].is_null() && !about["undone_by"].is_string() {
        problems.push(Problem::new(
            NAME,
            "/x-event/undone_by".to_owned(),
            "write x-event.undone_by as one <domain>.<event>".to_owned(),
        ));
    }
    let undo = about["undone_by"].as_str().filter(|undo| undo.split('.').next() == file.event.split('.').next());
    let events: BTreeSet<&str> = folder.events().into_iter().map(|(event, _)| event).collect();
    if let Some(undo) = undo.filter(|undo| !events.contains(undo)) {
        let problem = format!("x-event.undone_by names `{undo}`, which has no schema: {}", advice(undo, events));
        problems.push(Problem::new(NAME, "/x-event/undone_by".to_owned(), problem));
    }
    problems
}

/// The advice for an unknown word in `x-event`.
fn about_advice(word: &str, known: [&str; 6]) -> String {
    if Roles::default().marks().iter().any(|(mark, _)| *mark == word) {
        return format!("list the event under `{word}` in the table [roles] of subscribers.toml");
    }
    advice(word, known)
}

/// Checks the words that validators ignore when they are misspelt, and that the house rules do not cover.
fn words(root: &Value) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (pointer, schema) in subschemas(root) {
        let described = || keys(&schema["properties"]).map(String::as_str);
        // A map may require some of its keys.
        let is_described = |name: &str| schema["propertyNames"].is_object() || described().any(|field| field == name);
        for (place, name) in names(schema, "/required").filter(|(_, name)| !is_described(name)) {
            let problem = format!("`{name}` is required, and is not in `properties`: {}", advice(name, described()));
            problems.push(Problem::new(NAME, format!("{pointer}{place}"), problem));
        }
        let format = schema["format"].as_str().filter(|_| schema["type"] == "string");
        if let Some((format, meant)) = format.zip(format.and_then(keywords::meant_format)) {
            problems.push(Problem::new(
                NAME,
                format!("{pointer}/format"),
                format!("`{format}` is no format: did you mean `{meant}`?"),
            ));
        }
        if !pointer.contains("/anyOf/") {
            continue;
        }
        for key in keys(schema) {
            if let Some(meant) = keywords::meant(key) {
                let problem = format!("unknown keyword `{key}`: did you mean `{meant}`?");
                problems.push(Problem::new(KEY, format!("{pointer}/{key}"), problem));
            }
        }
    }
    problems
}

/// A schema and those inside it, each with its JSON Pointer.
fn subschemas(root: &Value) -> Vec<(String, &Value)> {
    let mut pending = vec![(String::new(), root)];
    let mut found = Vec::new();
    while let Some((pointer, schema)) = pending.pop() {
        for group in ["properties", "$defs"] {
            let named = schema[group].as_object().into_iter().flatten();
            pending.extend(named.map(|(name, inner)| (format!("{pointer}/{group}/{name}"), inner)));
        }
        for group in ["anyOf", "oneOf", "prefixItems"] {
            let listed = schema[group].as_array().into_iter().flatten().enumerate();
            pending.extend(listed.map(|(index, inner)| (format!("{pointer}/{group}/{index}"), inner)));
        }
        for single in ["items", "additionalProperties"] {
            pending.extend(schema.get(single).map(|inner| (format!("{pointer}/{single}"), inner)));
        }
        found.push((pointer, schema));
    }
    found
}

/// The names of a schema's fields, at any depth.
pub(crate) fn fields(schema: &Value) -> BTreeSet<&str> {
    subschemas(schema).into_iter().flat_map(|(_, inner)| keys(&inner["properties"])).map(String::as_str).collect()
}

fn keys(object: &Value) -> impl Iterator<Item = &String> {
    object.as_object().into_iter().flat_map(serde_json::Map::keys)
}

/// The strings of the list at `pointer`, each with its own pointer.
fn names<'a>(value: &'a Value, pointer: &'a str) -> impl Iterator<Item = (String, &'a str)> {
    let items = value.pointer(pointer).and_then(Value::as_array).into_iter().flatten().enumerate();
    items.filter_map(move |(index, item)| Some((format!("{pointer}/{index}"), item.as_str()?)))
}
