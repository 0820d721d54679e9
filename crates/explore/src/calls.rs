//! The results that the outside calls of subscribers can get: those in the captures, and those in `explore.json`. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use capture::{Flow, Services, StoredEvent, give_up, state};
use cli_base::outcome::Failure;
use envelope::json::Json;
use project::Project;
use sagamesh_contracts::Roles;
use sandbox::rows::leaves;
use serde_json::{Value, json};

use crate::runner::{Ran, Task};
use crate::settings::FILE;

/// How the error of a delivery begins whose result does not fit its subscriber's type.
const UNREADABLE: &str = "the stored result of the call cannot be read";
/// The last error of a call that gives up, unless a capture has one.
const OUTAGE: &str = "the other system does not answer";
/// A text of up to this length, such as `E51`, is a code and no id.
const CODE_CHARS_MAX: usize = 3;
/// A field with more different numbers than this may hold ids. With fewer, trying them all costs little.
const NUMBERS_MAX: usize = 8;

/// Results by `<service>/<subscriber>`.
#[derive(Default)]
pub(crate) struct Calls {
    /// Each with the event for which it was got.
    captured: BTreeMap<String, Vec<(StoredEvent, Json)>>,
    listed: BTreeMap<String, Vec<Json>>,
    /// The keys of the captured flows.
    flow_keys: BTreeSet<String>,
}

impl Calls {
    pub(crate) fn new(listed: BTreeMap<String, Vec<Json>>) -> Self {
        Self { listed, ..Self::default() }
    }

    /// Adds the results of a captured flow. A call that was rejected has none: it is one that keeps failing.
    pub(crate) fn add(&mut self, flow: &Flow) {
        self.flow_keys.extend(flow.events.first().map(|event| event.metadata().key.clone()));
        for service in flow.states.keys() {
            for call in flow.sections(service).calls {
                let event = flow.events.iter().find(|event| call["mesh.event"] == json!(event.occurrence()));
                if let (Some(event), Some(name), Some(result)) =
                    (event, call["mesh.subscriber"].as_str(), call.get("mesh.result"))
                {
                    let results = self.captured.entry(format!("{service}/{name}")).or_default();
                    let result = state::to_json(result);
                    // Several files may have the same call, whose id would then seem to repeat.
                    if !results.iter().any(|(other, known)| other.id() == event.id() && *known == result) {
                        results.push((event.clone(), result));
                    }
                }
            }
        }
    }

    /// The results for a delivery in `flow`, its own captured one first. Of those that differ only in ids, one stands for all.
    pub(crate) fn results(&self, flow: &Flow, task: &Task, can_give_up: bool) -> Vec<Value> {
        let name = format!("{}/{}", task.service, task.name);
        let event = &task.events[0];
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
        let mut results = Vec::new();
        let mut shapes = Vec::new();
        let captured = Vec::from_iter(captured.into_iter().map(|(other, result)| translated(result, other, event)));
        for (result, shape) in captured.iter().zip(without_ids(&captured)) {
            if !shapes.contains(&shape) {
                shapes.push(shape);
                results.push(state::from_json(result));
            }
        }
        for result in self.listed.get(&name).into_iter().flatten().map(|listed| self.fitted(listed, event)) {
            if !results.contains(&result) {
                results.push(result);
            }
        }
        if !can_give_up {
            results.retain(|result| !is_give_up(result));
        } else if !results.iter().any(is_give_up) {
            results.push(give_up::result(OUTAGE));
        }
        results
    }

    /// A listed result, which was written for one flow, with the keys of the flow of `event`.
    fn fitted(&self, listed: &Json, event: &StoredEvent) -> Value {
        let key = &event.metadata().key;
        let mut result = listed.clone();
        let changes = key_changes(listed, event);
        rewrite(&mut result, "", &mut |field, value| {
            let is_key = |KeyChange { field: name, old, .. }: &&KeyChange| {
                key_text(value) == *old && (value.as_str().is_some() || field == name)
            };
            let is_flow_key = |text: &str| self.flow_keys.contains(text);
            match (changes.iter().find(is_key), value.as_str()) {
                (Some(change), Some(_)) => *value = Json::String(key_text(&change.new)),
                (Some(change), None) => *value = change.new.clone(),
                (None, Some(text)) if is_flow_key(text) && is_flow_key(key) => *value = Json::String(key.clone()),
                (None, _) => {}
            }
        });
        state::from_json(&result)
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
        let listed =
            self.listed.get(&name).into_iter().flatten().find(|it| Some(self.fitted(it, &task.events[0])) == task.call);
        match listed.zip(ran.error.as_ref().and_then(|error| error.split_once(UNREADABLE))) {
            Some((result, (_, why))) => {
                Err(Failure::usage(format!("{FILE}: {name} cannot read the result {result}{why}")))
            }
            None => Ok(()),
        }
    }
}

/// Whether a result stands for a call that gives up.
pub(crate) fn is_give_up(result: &Value) -> bool {
    give_up::error_in(&result.to_string()).is_some()
}

/// The key of an event in a listed answer, and the value that replaces it.
struct KeyChange {
    /// The field of the body that holds it.
    field: String,
    old: String,
    new: Json,
}

/// Each event of a listed answer takes its key from the same field of `cause`. Without such a field, the first event takes the key
/// of `cause`, unless it starts a flow.
fn key_changes(answer: &Json, cause: &StoredEvent) -> Vec<KeyChange> {
    let Some(Json::Array(effects)) = answer.get("effects") else { return Vec::new() };
    let body = Json::parse(&cause.raw().body).unwrap_or_default();
    let own_key = body.fields().iter().map(|(_, value)| value).find(|value| key_text(value) == cause.metadata().key);
    let change = |(index, effect): (usize, &Json)| {
        let old = effect.get("key")?.as_str()?;
        let (field, _) = effect.get("data")?.fields().iter().find(|(_, value)| key_text(value) == old)?;
        let follows_cause = index == 0 && effect.get("starts_flow") != Some(&Json::Bool(true));
        let new = body.get(field).or(own_key.filter(|_| follows_cause))?;
        Some(KeyChange { field: field.clone(), old: old.to_owned(), new: new.clone() })
    };
    effects.iter().enumerate().filter_map(change).collect()
}

/// A string or a number as a key spells it.
fn key_text(value: &Json) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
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
    let mut result = result.clone();
    let mut changes = differences(from, to);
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

/// The results of one subscriber's calls, without their ids and times. A value that two calls have returned is neither.
fn without_ids(results: &[Json]) -> Vec<Json> {
    let mut shapes = results.to_vec();
    // For each field and each of its values, the results that have it.
    let mut seen: BTreeMap<String, BTreeMap<String, BTreeSet<usize>>> = BTreeMap::new();
    for (index, shape) in shapes.iter_mut().enumerate() {
        rewrite(shape, "", &mut |field, value| {
            seen.entry(field.to_owned()).or_default().entry(value.to_string()).or_default().insert(index);
        });
    }
    for shape in &mut shapes {
        rewrite(shape, "", &mut |field, value| {
            let values = &seen[field];
            let may_be_id = match value.as_str() {
                Some(text) => text.chars().count() > CODE_CHARS_MAX && text.contains(|it: char| it.is_ascii_digit()),
                None => values.len() > NUMBERS_MAX,
            };
            if may_be_id && values[&value.to_string()].len() == 1 {
                *value = Json::String("0".to_owned());
            }
        });
    }
    shapes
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
        let service = "cards".to_owned();
        let name = "charge".to_owned();
        let events = vec![captured[1].0.clone()];
        let task = Task { service, name, is_delivery: true, events, call: None, record: None };
        let declined = |code: &str| json!({ "declined": { "order": "b", "cents": 7, "code": code } });
        let expected = [json!({ "paid": "ch_2" }), declined("E51"), declined("E05"), Value::Null];
        assert_eq!(calls.results(&Flow::default(), &task, false), expected);
        assert_eq!(calls.results(&Flow::default(), &task, true)[4..], [give_up::result(OUTAGE)]);
    }

    #[test]
    fn a_listed_answer_takes_the_keys_of_its_event() {
        let cause = sample(1, "shop.cancelled", "b", r#"{"order":"b","payment":7}"#);
        let answer = |order: &str, payment: u32| {
            json!({ "effects": [
                { "key": order, "data": { "of": order } },
                { "key": payment.to_string(), "revision": 1, "data": { "payment": payment } },
                { "key": "ledger", "data": { "book": "ledger" } },
            ] })
        };
        assert_eq!(Calls::default().fitted(&state::to_json(&answer("a", 1)), &cause), answer("b", 7));
    }
}
