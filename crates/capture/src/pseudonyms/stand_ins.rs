//! Replaces the real values of a file that is to stand alone, all but those on which its result depends.
//!
//! A value has one stand-in in all rows, so rows that refer to each other still do. The value of a personal field is replaced in
//! the events and requests too.

use std::collections::{BTreeMap, BTreeSet};

use envelope::json::Json;
use serde_json::Value;

use super::{DRAWS_MAX, Pseudonyms, documents, shape};
use crate::personal::{Scope, could_name_a_field};
use crate::state::Sections;
use crate::{Flow, state, writes};

/// The most characters of a stand-in, so that a text which nothing reads does not fill the file.
const CHARS_MAX: usize = 1000;

/// The real values of some flows, each with its stand-in.
pub struct StandIns {
    pseudonyms: Pseudonyms,
    values: BTreeMap<String, RealValue>,
}

#[derive(Default)]
struct RealValue {
    /// The columns that have it, as `<table>.<column>`.
    places: BTreeSet<String>,
    is_personal: bool,
    is_number: bool,
    /// None if all values of its shape are taken.
    stand_in: Option<String>,
}

impl StandIns {
    /// Finds the values in the flows' rows and personal fields. Flags and single digits in rows say too little to count.
    pub fn new(pseudonyms: Pseudonyms, flows: &[Flow]) -> Self {
        let mut values = BTreeMap::<String, RealValue>::new();
        for flow in flows {
            let mut flow = flow.clone();
            // A handler makes what it writes from the rest.
            flow.states.remove(writes::OWNER);
            for value in pseudonyms.values_in(&documents(&flow)).iter() {
                values.entry(value.clone()).or_default().is_personal = true;
            }
            for mut entry in take_rows(&mut flow).into_values().flat_map(|it| [it.start, it.tables]).flatten() {
                replace_cells(&mut entry, "", &mut |place, text, is_number| {
                    if values.contains_key(text) || is_telling(text) {
                        let value = values.entry(text.to_owned()).or_default();
                        value.places.insert(place.to_owned());
                        value.is_number |= is_number;
                    }
                    text.to_owned()
                });
            }
        }
        values.retain(|text, _| text.contains(char::is_alphanumeric));
        let mut taken = BTreeSet::from_iter(values.keys().cloned());
        for (text, value) in &mut values {
            let mut noise = pseudonyms.noise(text);
            let mut draws = (0..DRAWS_MAX).map(|_| draw(text, value.is_number, &mut noise));
            value.stand_in = draws.find(|drawn| taken.insert(drawn.clone()));
        }
        Self { pseudonyms, values }
    }

    /// The values that have a stand-in.
    pub fn replaceable(&self) -> impl Iterator<Item = &str> {
        self.values.iter().filter(|(_, value)| value.stand_in.is_some()).map(|(text, _)| text.as_str())
    }

    /// The real values that remain if these are `kept`, each with the columns that have it.
    pub fn remaining(&self, kept: &BTreeSet<String>) -> BTreeMap<String, BTreeSet<String>> {
        let remaining = self.values.iter().filter(|(text, value)| value.stand_in.is_none() || kept.contains(*text));
        remaining.map(|(text, value)| (text.clone(), value.places.clone())).collect()
    }

    /// Replaces all values of a flow but those that are `kept`.
    ///
    /// # Errors
    /// When a stand-in does not fit where the value stood.
    pub fn apply(&self, flow: &Flow, kept: &BTreeSet<String>) -> Result<Flow, String> {
        let stand_in = |text: &str| self.values.get(text).filter(|_| !kept.contains(text))?.stand_in.clone();
        let personal = self.values.iter().filter(|(_, value)| value.is_personal);
        let personal = personal.filter_map(|(text, _)| Some((text.clone(), stand_in(text)?))).collect();
        let rewriter = self.pseudonyms.rewriter(flow, personal);
        let mut in_cell = |_: &str, text: &str, is_number: bool| match stand_in(text) {
            Some(stand_in) => stand_in,
            None if is_number => text.to_owned(),
            None => rewriter.text(text, Scope::Text),
        };

        // The rows are set aside, so that no value is replaced twice.
        let mut flow = flow.clone();
        let mut written = flow.writes();
        flow.states.remove(writes::OWNER);
        let rows = take_rows(&mut flow);
        rewriter.flow(&mut flow)?;
        for (service, Sections { start, tables, .. }) in rows {
            let mut sections = Sections { start, tables, ..Sections::of(flow.states.remove(&service)) };
            for entry in sections.start.iter_mut().chain(&mut sections.tables) {
                replace_cells(entry, "", &mut in_cell);
            }
            flow.states.extend(sections.into_state().map(|state| (service, state)));
        }
        for row in written.values_mut().flat_map(|writes| &mut writes.rows) {
            for cell in row.key.values_mut().chain(row.values.values_mut()) {
                replace_cell(cell, "", &mut in_cell);
            }
        }
        flow.set_writes(&written);
        Ok(flow)
    }
}

fn is_telling(text: &str) -> bool {
    let is_zero = text.chars().all(|it| "0.".contains(it));
    let is_digit = text.len() == 1 && text.starts_with(|it: char| it.is_ascii_digit());
    !is_zero && !is_digit
}

/// A whole number gets a smaller one. That fits its column, and is none that a sequence has yet to give.
fn draw(text: &str, is_number: bool, noise: &mut impl Iterator<Item = u8>) -> String {
    let Some(number) = text.parse::<u64>().ok().filter(|number| is_number && *number > 1) else {
        return shape::like(&String::from_iter(text.chars().take(CHARS_MAX)), noise);
    };
    let lowest = 10_u64.pow(number.ilog10()).min(number / 2);
    let drawn = u64::from_be_bytes(std::array::from_fn(|_| noise.next().unwrap_or_default()));
    (lowest + drawn % (number - lowest)).to_string()
}

/// Takes the sections that hold rows out of each state.
fn take_rows(flow: &mut Flow) -> BTreeMap<String, Sections> {
    let mut rows = BTreeMap::new();
    for (service, state) in std::mem::take(&mut flow.states) {
        let mut rest = Sections::of(Some(state));
        let start = std::mem::take(&mut rest.start);
        let tables = std::mem::take(&mut rest.tables);
        flow.states.extend(rest.into_state().map(|state| (service.clone(), state)));
        rows.insert(service, Sections { start, tables, ..Sections::default() });
    }
    rows
}

/// Gets the place of a value, its text, and whether it is a number. Returns the text to put there.
type Replace<'a> = dyn FnMut(&str, &str, bool) -> String + 'a;

/// Finds the columns in the entry of a table. All of its other fields begin with `mesh.`.
fn replace_cells(value: &mut Value, table: &str, replace: &mut Replace<'_>) {
    let table = value["mesh.table"].as_str().unwrap_or(table).to_owned();
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| replace_cells(item, &table, replace)),
        Value::Object(fields) => {
            for (name, value) in fields {
                match name.starts_with("mesh.") {
                    true => replace_cells(value, &table, replace),
                    false => replace_cell(value, &format!("{table}.{name}"), replace),
                }
            }
        }
        _ => {}
    }
}

fn replace_cell(cell: &mut Value, place: &str, replace: &mut Replace<'_>) {
    let mut json = state::to_json(cell);
    replace_values(&mut json, place, replace);
    *cell = state::from_json(&json);
}

fn replace_values(json: &mut Json, place: &str, replace: &mut Replace<'_>) {
    match json {
        Json::String(text) => *text = replace(place, text, false),
        Json::Number(literal) => *literal = replace(place, literal, true),
        Json::Array(items) => items.iter_mut().for_each(|item| replace_values(item, place, replace)),
        Json::Object(fields) => {
            for (name, value) in fields {
                // A map may be keyed by addresses or ids.
                if !could_name_a_field(name) && !name.starts_with("mesh.") {
                    *name = replace(place, name, false);
                }
                replace_values(value, place, replace);
            }
        }
        Json::Null | Json::Bool(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples::event;

    #[test]
    fn only_kept_values_stay_and_rows_still_match_each_other_and_the_events() {
        let rows = json!([
            { "id": 4711, "login": "ann@example.org", "plan": "gold", "seats": 3, "notes": { "bob@example.org": ["likes tea"] } },
            { "id": 12, "invited_by": 4711, "plan": "gold" },
        ]);
        let state = json!({ "mesh.start": [{ "mesh.table": "member", "mesh.columns": ["id"], "mesh.rows": rows }] });
        let events = vec![event(1, "a.b", "c", None, r#"{"guest":"ann@example.org","sku":"mug"}"#)];
        let flow = Flow { events, states: [("a".to_owned(), state)].into(), ..Flow::default() };
        let stand_ins = StandIns::new(Pseudonyms::new([1; 32], ["guest".to_owned()]), std::slice::from_ref(&flow));
        let kept = BTreeSet::from(["gold".to_owned()]);
        assert_eq!(stand_ins.remaining(&kept), [("gold".to_owned(), ["member.plan".to_owned()].into())].into());

        let after = stand_ins.apply(&flow, &kept).unwrap();
        let table = after.sections("a").start.remove(0);
        let body: Value = serde_json::from_slice(&after.events[0].raw().body).unwrap();
        let first = &table["mesh.rows"][0];
        let second = &table["mesh.rows"][1];
        assert_eq!(body, json!({ "guest": first["login"], "sku": "mug" }));
        assert_eq!([&first["id"], &first["plan"], &first["seats"]], [&second["invited_by"], &json!("gold"), &json!(3)]);
        assert!(first["id"].as_u64() < Some(4711) && table["mesh.table"] == "member", "{table}");
        assert!(["ann@", "bob@", "example", "tea"].iter().all(|real| !table.to_string().contains(real)), "{table}");
    }
}
