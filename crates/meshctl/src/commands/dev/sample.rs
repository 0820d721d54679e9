//! Makes an event of another team from the contract that the project has of it.

mod fields;

use std::collections::BTreeSet;

use cli_base::outcome::Failure;
use cli_base::{clock, names};
use envelope::EventType;
use envelope::json::Json;
use project::Project;
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;
use sagamesh_contracts::catalogue::Reaction;
use scaffold::sync::sample;
use serde_json::Value;

/// One version of an event, with a body that began as its sample.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) event_type: EventType,
    pub(super) revision: u16,
    pub(super) body: Json,
    /// The events that its publisher answers with it.
    pub(super) causes: BTreeSet<String>,
    schema: Value,
}

impl Sample {
    /// Finds `<domain>.<event>[.v<major>]`, and gives it a new key. The default version is the newest that the project reads.
    pub(crate) fn find(project: &Project, name: &str) -> anyhow::Result<Self> {
        let mut all = Vec::new();
        for member in project.members() {
            for files in ContractFiles::pulled(member)? {
                all.extend(Self::pulled(&ContractFolder::of(&files)?)?);
            }
        }
        for member in project.members() {
            all.extend(member.copied_schemas()?.into_iter().map(|(event_type, schema)| Self::new(event_type, schema)));
        }
        let known = Vec::from_iter(all.iter().flat_map(Self::names));
        let catalogue = project.catalogue()?;
        let read =
            BTreeSet::from_iter(catalogue.services.iter().flat_map(|it| &it.reactions).flat_map(Reaction::types));
        // The last of equals is the maximum, and a pulled contract says more than a copy.
        let versions = all.into_iter().rev().filter(|it| it.names().iter().any(|known| known == name));
        let found = versions.max_by_key(|it| (read.contains(&it.event_type.to_string()), it.event_type.major));
        let mut found = found.ok_or_else(|| unknown(name, &known))?;
        found.suggest_key(&clock::draw_id().to_string());
        Ok(found)
    }

    fn new(event_type: EventType, schema: Value) -> Self {
        Self { event_type, revision: 1, body: Json::from(&sample::of(&schema)), causes: BTreeSet::new(), schema }
    }

    fn pulled(folder: &ContractFolder) -> anyhow::Result<Vec<Self>> {
        let mut all = Vec::new();
        for file in folder.events().into_iter().filter_map(|(event, major)| folder.newest(event, major)) {
            let mut event = Self::new(file.type_name().parse()?, file.schema.clone());
            event.revision = file.revision;
            let samples = folder.samples.iter().filter(|it| it.event == file.event && it.major == file.major);
            let mut bodies = samples.filter_map(|it| Json::parse(&it.body).ok());
            if let Some(body) = bodies.find(|body| problem(&file.schema, body).is_none()) {
                event.body = body;
            }
            let reactions = folder.catalogue.services.iter().flat_map(|entry| &entry.reactions);
            event.causes = reactions.filter(|it| it.emits.contains(&file.event)).map(|it| it.on.clone()).collect();
            all.push(event);
        }
        Ok(all)
    }

    fn names(&self) -> [String; 2] {
        [self.event_type.qualified_name(), self.event_type.to_string()]
    }

    /// Whether the event is marked as the beginning of a flow.
    pub(crate) fn is_entry(&self) -> bool {
        self.schema["x-event"]["outcome"].as_array().is_some_and(|roles| roles.contains(&"entry".into()))
    }

    /// Sets the key, if the contract allows this one.
    pub(crate) fn suggest_key(&mut self, key: &str) {
        let field = self.schema["x-event"]["key"].as_str().unwrap_or_default();
        let key = Json::String(key.to_owned());
        if problem(&self.schema["properties"][field], &key).is_none()
            && let Some(value) = self.body.get_mut(field)
        {
            *value = key;
        }
    }

    /// Overrides the value at `path`. An object overrides only the fields that it has.
    pub(crate) fn set(&mut self, path: &[String], value: &Json) -> anyhow::Result<()> {
        fields::set(&mut self.body, &self.schema, path, value).map_err(|problem| self.refusal(&problem))
    }

    /// Checks the body against the contract, and returns its key.
    pub(crate) fn checked_key(&self) -> anyhow::Result<String> {
        if let Some(problem) = problem(&self.schema, &self.body) {
            return Err(self.refusal(&problem));
        }
        let key = self.schema["x-event"]["key"].as_str().and_then(|field| self.body.get(field));
        let key = key.ok_or_else(|| self.refusal("x-event.key names no field of the body"))?;
        Ok(key.as_str().map_or_else(|| key.to_string(), str::to_owned))
    }

    pub(super) fn refusal(&self, problem: &str) -> anyhow::Error {
        Failure::usage(format!("{} cannot be published: {problem}", self.event_type))
    }
}

fn problem(schema: &Value, body: &Json) -> Option<String> {
    match serde_json::from_str(&body.to_string()) {
        Ok(body) => sample::problem(schema, &body),
        Err(error) => Some(error.to_string()),
    }
}

fn unknown(name: &str, known: &[String]) -> anyhow::Error {
    let advice = match names::nearest(name, known.iter().map(String::as_str)) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => "write it as DOMAIN.EVENT, and get its contract with `meshctl contracts pull`".to_owned(),
    };
    Failure::usage(format!("this project knows no event {name:?} of another team: {advice}"))
}
