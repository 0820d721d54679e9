//! The results that the outside calls of subscribers can get: those in the captures, and those in `explore.json`. No I/O.

use std::collections::BTreeMap;

use cli_base::outcome::Failure;
use contracts::Roles;
use envelope::json::Json;
use project::Project;
use replay::{Flow, Services, StoredEvent, state};
use sandbox::rows::leaves;
use serde_json::{Value, json};

use crate::runner::{Ran, Task};
use crate::settings::FILE;

/// How the error of a delivery begins whose result does not fit its subscriber's type.
const UNREADABLE: &str = "the stored result of the call cannot be read";
/// The endings of the names of fields whose numbers only tell one call from another.
const NUMBERED: [&str; 4] = ["id", "ref", "reference", "number"];
/// The endings of the names of fields whose texts mean something, even if they have digits.
const CODED: [&str; 4] = ["code", "status", "reason", "type"];

/// Results by `<service>/<subscriber>`.
#[derive(Default)]
pub(crate) struct Calls {
    /// Each with the event for which it was got.
    captured: BTreeMap<String, Vec<(StoredEvent, Json)>>,
    listed: BTreeMap<String, Vec<Json>>,
}

impl Calls {
    pub(crate) fn new(listed: BTreeMap<String, Vec<Json>>) -> Self {
        Self { listed, ..Self::default() }
    }

    /// Adds the results of a captured flow. A call that was rejected has none: it is one that keeps failing.
    pub(crate) fn add(&mut self, flow: &Flow) {
        for service in flow.states.keys() {
            for call in flow.sections(service).calls {
                let event = flow.events.iter().find(|event| call["mesh.event"] == json!(event.occurrence()));
                if let (Some(event), Some(name), Some(result)) =
                    (event, call["mesh.subscriber"].as_str(), call.get("mesh.result"))
                {
                    let results = self.captured.entry(format!("{service}/{name}")).or_default();
                    results.push((event.clone(), state::to_json(result)));
                }
            }
        }
    }

    /// The results for a delivery in `flow`, its own captured one first. Of those that differ only in ids, one stands for all.
    pub(crate) fn results(&self, flow: &Flow, task: &Task) -> Vec<Value> {
        let (name, event) = (format!("{}/{}", task.service, task.name), &task.events[0]);
        let mut captured = Vec::from_iter(self.captured.get(&name).into_iter().flatten());
        captured.sort_by_key(|(other, _)| {
            let is_of_other_flow = flow.event(other.id()).is_none();
            let has_other_key = other.metadata().key != event.metadata().key;
            (
                other.occurrence() != event.occurrence(),
                is_of_other_flow,
                has_other_key,
                other.raw().body != event.raw().body,
            )
        });
        let (mut results, mut shapes) = (Vec::new(), Vec::new());
        for result in captured.into_iter().map(|(other, result)| translated(result, other, event)) {
            if !shapes.contains(&shape(&result)) {
                shapes.push(shape(&result));
                results.push(state::from_json(&result));
            }
        }
        for result in self.listed.get(&name).into_iter().flatten().map(state::from_json) {
            if !results.contains(&result) {
                results.push(result);
            }
        }
        results
    }

    pub(crate) fn refuse_unknown(&self, services: &Services) -> anyhow::Result<()> {
        let is_subscriber = |name: &String| {
            let Some((service, name)) = name.split_once('/') else { return false };
            services.get(service).into_iter().flatten().flat_map(|it| &it.subscribers).any(|(it, _)| it == name)
        };
        match self.listed.keys().find(|name| !is_subscriber(name)) {
            Some(name) => Err(Failure::usage(format!(
                "{FILE}: `calls` names {name:?}, which is no SERVICE/SUBSCRIBER of a service with a database"
            ))),
            None => Ok(()),
        }
    }

    /// Refuses the listed results of a subscriber that has handled an event without one.
    pub(crate) fn refuse_unused(&self, task: &Task, ran: &Ran) -> anyhow::Result<()> {
        let name = format!("{}/{}", task.service, task.name);
        if task.is_delivery && ran.error.is_none() && self.listed.contains_key(&name) {
            return Err(Failure::usage(format!("{FILE}: `calls` names {name}, which makes no outside call")));
        }
        Ok(())
    }

    /// Refuses a listed result that is not of its subscriber's type.
    pub(crate) fn refuse_unreadable(&self, task: &Task, ran: &Ran) -> anyhow::Result<()> {
        let name = format!("{}/{}", task.service, task.name);
        let listed = self.listed.get(&name).into_iter().flatten().find(|it| Some(state::from_json(it)) == task.call);
        match listed.zip(ran.error.as_ref().and_then(|error| error.split_once(UNREADABLE))) {
            Some((result, (_, why))) => {
                Err(Failure::usage(format!("{FILE}: {name} cannot read the result {result}{why}")))
            }
            None => Ok(()),
        }
    }
}

/// A library stores the result of a call as `{"result": VALUE}`, or as `{"effects": […]}` if the call publishes. Its project may list
/// the plain value, as one in Rust does.
pub(crate) fn accept_plain_results(listed: &mut BTreeMap<String, Vec<Json>>, project: &Project) {
    for (name, results) in listed {
        if !project.library_services().any(|service| service.name == Roles::owner(name)) {
            continue;
        }
        let is_stored_form = |result: &Json| match result.fields() {
            [(field, _)] if field == "result" => true,
            _ => matches!(result.get("effects"), Some(Json::Array(_))),
        };
        for result in results.iter_mut().filter(|result| !is_stored_form(result)) {
            *result = Json::Object(vec![("result".to_owned(), std::mem::take(result))]);
        }
    }
}

/// Calls `change` for each string and number, with the name of the nearest field above it.
pub(crate) fn rewrite(json: &mut Json, field: &str, change: &mut impl FnMut(&str, &mut Json)) {
    match json {
        Json::Array(items) => items.iter_mut().for_each(|item| rewrite(item, field, change)),
        Json::Object(fields) => fields.iter_mut().for_each(|(name, value)| rewrite(value, name, change)),
        Json::String(_) | Json::Number(_) => change(field, json),
        Json::Null | Json::Bool(_) => {}
    }
}

/// The places where two bodies differ, each with its path and both values.
pub(crate) fn differences(old: &StoredEvent, new: &StoredEvent) -> Vec<(String, Json, Json)> {
    let [old, mut new] = [old, new].map(|event| leaves(&Json::parse(&event.raw().body).unwrap_or_default()));
    let paired = old.into_iter().filter_map(|(path, old)| new.remove(&path).map(|new| (path, old, new)));
    paired.filter(|(_, old, new)| old != new).collect()
}

/// A result that was got for `from`, with what it quotes of that event replaced by the values of `to`.
fn translated(result: &Json, from: &StoredEvent, to: &StoredEvent) -> Json {
    let [old_key, new_key] = [from, to].map(|event| Json::String(event.metadata().key.clone()));
    let (mut result, mut changes) = (result.clone(), differences(from, to));
    changes.push((String::new(), old_key, new_key));
    rewrite(&mut result, "", &mut |field, value| {
        let is_text = value.as_str().is_some();
        let quoted =
            changes.iter().find(|(path, old, _)| old == value && (is_text || path.ends_with(&format!("/{field}"))));
        if let Some((.., new)) = quoted {
            *value = new.clone();
        }
    });
    result
}

/// A result without its ids and times.
fn shape(result: &Json) -> Json {
    let mut shape = result.clone();
    rewrite(&mut shape, "", &mut |field, value| {
        let is_one_of = |endings: &[&str]| endings.iter().any(|ending| field.to_lowercase().ends_with(ending));
        let is_id = match value.as_str() {
            Some(text) => text.contains(|it: char| it.is_ascii_digit()) && !is_one_of(&CODED),
            None => is_one_of(&NUMBERED),
        };
        if is_id {
            *value = Json::String("0".to_owned());
        }
    });
    shape
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::sample;

    #[test]
    fn a_call_gets_its_own_result_then_each_other_kind_about_its_own_event_then_the_listed_ones() {
        let charge = |id, key: &str, cents: u32| {
            sample(id, "shop.ordered", key, &json!({ "order": key, "cents": cents }).to_string())
        };
        let captured = [
            (charge(1, "a", 5), json!({ "paid": "ch_1" })),
            (charge(2, "b", 7), json!({ "paid": "ch_2" })),
            (charge(3, "c", 9), json!({ "declined": { "order": "c", "cents": 9, "code": "E51" } })),
            (charge(4, "d", 1), json!({ "declined": { "order": "d", "cents": 1, "code": "E05" } })),
        ];
        let mut calls = Calls::new([("cards/charge".to_owned(), vec![Json::Null])].into());
        for (event, result) in &captured {
            let call = json!({ "mesh.event": event.occurrence(), "mesh.subscriber": "charge", "mesh.result": result });
            let states = [("cards".to_owned(), json!({ "mesh.calls": [call] }))].into();
            calls.add(&Flow { states, events: vec![event.clone()], ..Flow::default() });
        }
        let (service, name, events) = ("cards".to_owned(), "charge".to_owned(), vec![captured[1].0.clone()]);
        let task = Task { service, name, is_delivery: true, events, call: None, record: None };
        let declined = |code: &str| json!({ "declined": { "order": "b", "cents": 7, "code": code } });
        let expected = [json!({ "paid": "ch_2" }), declined("E51"), declined("E05"), Value::Null];
        assert_eq!(calls.results(&Flow::default(), &task), expected);
    }
}
