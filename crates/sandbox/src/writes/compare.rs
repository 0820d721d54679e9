//! Compares the rows that each step has written with the expected ones. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use capture::clock::{Clock, Drift};
use capture::writes::{Effect, Writes, WrittenRow, WrittenTable};
use capture::{Difference, Flow, StoredEvent, state};
use envelope::json::Json;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::rows::{Comparer, IS_NULL, Row, flatten};
use crate::tables::present_names;

/// The path that holds what has happened to a row. If that varies, so does the number of rows, and the table is not compared.
const EFFECT: &str = "(rows)";
/// Stands for any index in the path of a list whose order does not count.
const ANY_INDEX: &str = "*";

/// One table in one step.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place<'a> {
    event: Uuid,
    handler: &'a str,
    table: &'a str,
}

/// Notes in `writes` where another run of the same code has written other values.
pub fn learn_varying(writes: &mut Writes, again: &Writes) {
    for (name, table) in &again.tables {
        writes
            .tables
            .entry(name.clone())
            .or_insert_with(|| WrittenTable { columns: table.columns.clone(), ..WrittenTable::default() });
    }
    for (name, table) in &mut writes.tables {
        let unstable = |table: &WrittenTable| {
            let places = places(&writes.rows, &again.rows).into_iter().filter(|place| place.table == name);
            let in_place = |place| {
                let [one, other] = [&writes.rows, &again.rows]
                    .map(|rows| Vec::from_iter(rows_in(rows, place).map(|row| cells(row, table))));
                Comparer::default().unstable(&one, &other)
            };
            BTreeSet::from_iter(places.flat_map(in_place))
        };
        // A list may differ only in its order. Its values vary if they still differ without that.
        table.unordered = unstable(table).iter().filter_map(|path| outermost_list(path)).collect();
        table.varying = unstable(table);
    }
}

/// The values and orders that do not count, for a report.
pub fn not_compared(service: &str, writes: &Writes) -> Vec<String> {
    let mut names = Vec::new();
    for (name, table) in &writes.tables {
        if table.varying.contains(EFFECT) {
            names.push(format!("{service} {}{name}", Difference::ROWS));
            continue;
        }
        let values = table.varying.iter().filter(|path| !path.ends_with(IS_NULL)).cloned();
        let orders = table.unordered.iter().map(|list| format!("{list} in any order"));
        names.extend(values.chain(orders).map(|path| format!("{service} {}{name}.{path}", Difference::ROWS)));
    }
    names
}

/// All differences in the writes of one service. `flows` are the captured flow and the replayed one.
pub fn differences(flows: [&Flow; 2], service: &str, expected: &Writes, written: &Writes) -> Vec<Difference> {
    let clock = Clock::new(flows[0].events.iter().map(StoredEvent::stored_at).chain([expected.at]), written.at);
    let rows = Vec::from_iter(written.rows.iter().filter_map(|row| in_expected_columns(row, expected, written)));
    let mut found = Vec::new();
    for place in places(&expected.rows, &rows) {
        let Place { event, handler, table: name } = place;
        let rules = expected.tables.get(name).cloned().unwrap_or_default();
        if rules.varying.contains(EFFECT) {
            continue;
        }
        let table = TableComparison { comparer: Comparer { ignored: rules.varying.clone() }, rules, clock: &clock };
        let [old, new] = [&expected.rows, &rows].map(|rows| Vec::from_iter(rows_in(rows, place)));
        for Mismatch { drift, path, values } in table.mismatches(&old, &new) {
            let mut difference =
                Difference::in_rows(flows, (service, handler, event), &format!("{name}{path}"), values);
            difference.may_be_the_clock = drift == Drift::Possible;
            found.push(difference);
        }
    }
    found
}

/// The places that have any row, in the order of the steps.
fn places<'a>(one: &'a [WrittenRow], other: &'a [WrittenRow]) -> Vec<Place<'a>> {
    let mut seen = BTreeSet::new();
    one.iter().chain(other).map(place_of).filter(|place| seen.insert(*place)).collect()
}

fn place_of(row: &WrittenRow) -> Place<'_> {
    Place { event: row.event, handler: &row.handler, table: &row.table }
}

fn rows_in<'a>(rows: &'a [WrittenRow], place: Place<'a>) -> impl Iterator<Item = &'a WrittenRow> {
    rows.iter().filter(move |row| place_of(row) == place)
}

/// Undoes what migrations have done to a row since the expected ones were written. None if only new columns have changed.
fn in_expected_columns(row: &WrittenRow, expected: &Writes, written: &Writes) -> Option<WrittenRow> {
    let (Some(old), Some(new)) = (expected.tables.get(&row.table), written.tables.get(&row.table)) else {
        return Some(row.clone());
    };
    let names = present_names(&old.columns, &new.columns);
    let [key, values, former] = [&row.key, &row.values, &row.former].map(|columns| {
        Map::from_iter(names.iter().filter_map(|(old, new)| Some(((*old).to_owned(), columns.get(*new)?.clone()))))
    });
    (row.was != Effect::Changed || !values.is_empty()).then(|| WrittenRow { key, values, former, ..row.clone() })
}

fn flattened(columns: &Map<String, Value>) -> Row {
    if columns.is_empty() { Row::new() } else { flatten(&state::to_json(&Value::Object(columns.clone()))) }
}

/// A row by its paths. The items of an unordered list share their paths, each of which has all their values, sorted.
fn cells(row: &WrittenRow, table: &WrittenTable) -> Row {
    let mut cells = BTreeMap::from([(EFFECT.to_owned(), vec![json!(row.was).to_string()])]);
    for (path, value) in flattened(&row.key).into_iter().chain(flattened(&row.values)) {
        let is_unordered = outermost_list(&path).is_some_and(|list| table.unordered.contains(&list));
        let parts = path.split('.').map(|part| if is_unordered && is_index(part) { ANY_INDEX } else { part });
        cells.entry(Vec::from_iter(parts).join(".")).or_default().push(value);
    }
    let joined = |(path, mut values): (String, Vec<String>)| {
        values.sort_unstable();
        (path, values.join(", "))
    };
    cells.into_iter().map(joined).collect()
}

fn is_index(part: &str) -> bool {
    part.trim_end_matches(IS_NULL).parse::<usize>().is_ok()
}

fn outermost_list(path: &str) -> Option<String> {
    let parts = Vec::from_iter(path.split('.'));
    Some(parts[..parts.iter().position(|part| is_index(part))?].join("."))
}

struct TableComparison<'a> {
    rules: WrittenTable,
    comparer: Comparer,
    clock: &'a Clock,
}

struct Mismatch {
    drift: Drift,
    /// Empty for a whole row. Otherwise it begins with a dot.
    path: String,
    values: [Json; 2],
}

impl TableComparison<'_> {
    /// Pairs each expected row that was not written with the most similar one that was not expected.
    fn mismatches(&self, old: &[&WrittenRow], new: &[&WrittenRow]) -> Vec<Mismatch> {
        let [old_cells, new_cells] =
            [old, new].map(|rows| Vec::from_iter(rows.iter().map(|row| cells(row, &self.rules))));
        let mut unexpected = self.comparer.lacking(&new_cells, &old_cells);
        let mut found = Vec::new();
        for missing in self.comparer.lacking(&old_cells, &new_cells) {
            let alike = unexpected.iter().filter(|index| new[**index].was == old[missing].was);
            let compared =
                alike.map(|index| (*index, self.in_cells(&old_cells[missing], &new_cells[*index], new[*index])));
            match compared.min_by_key(|(_, mismatches)| mismatches.len()) {
                Some((index, mismatches)) => {
                    unexpected.retain(|other| *other != index);
                    found.extend(mismatches.into_iter().min_by_key(|mismatch| mismatch.drift));
                }
                None => found.push(whole_row([shown(old[missing]), Json::Null])),
            }
        }
        let unexpected = unexpected.into_iter().map(|index| new[index]).filter(|row| !self.only_follows_the_clock(row));
        found.extend(unexpected.map(|row| whole_row([Json::Null, shown(row)])));
        found
    }

    fn in_cells(&self, old: &Row, new: &Row, written: &WrittenRow) -> Vec<Mismatch> {
        let [old, new] = [old, new].map(|row| self.comparer.counted(row));
        let former = flattened(&written.former);
        let mut found = Vec::new();
        for path in BTreeSet::from_iter(old.keys().chain(new.keys()).copied()) {
            // Setting today's date changed nothing on the day of the capture, if the row had it already.
            let earlier = old.get(path).copied().or_else(|| former.get(path).map(String::as_str));
            let drift = earlier.zip(new.get(path)).map_or(Drift::Unrelated, |(old, new)| self.clock.drift(old, new));
            if old.get(path) != new.get(path) && drift != Drift::Explained {
                let path = path.trim_end_matches(IS_NULL);
                found.push(Mismatch {
                    drift,
                    path: format!(".{path}"),
                    values: [&old, &new].map(|row| value_at(row, path)),
                });
            }
        }
        found
    }

    fn only_follows_the_clock(&self, row: &WrittenRow) -> bool {
        let former = flattened(&row.former);
        let follows = |(path, new): (&String, &String)| {
            former.get(path).is_some_and(|old| self.clock.drift(old, new) == Drift::Explained)
        };
        row.was == Effect::Changed && flattened(&row.values).iter().all(follows)
    }
}

fn whole_row(values: [Json; 2]) -> Mismatch {
    Mismatch { drift: Drift::Unrelated, path: String::new(), values }
}

fn shown(row: &WrittenRow) -> Json {
    let columns = Value::Object(row.key.clone().into_iter().chain(row.values.clone()).collect());
    let effect = json!(row.was).as_str().unwrap_or_default().to_owned();
    Json::Object(vec![(effect, state::to_json(&columns))])
}

fn value_at(row: &BTreeMap<&str, &str>, path: &str) -> Json {
    match row.get(path) {
        Some(text) => Json::parse(text.as_bytes()).unwrap_or_else(|_| Json::String((*text).to_owned())),
        None if row.contains_key(format!("{path}{IS_NULL}").as_str()) => Json::String("null".to_owned()),
        None => Json::Null,
    }
}

#[cfg(test)]
mod tests {
    use envelope::Timestamp;

    use super::*;

    /// One row that is inserted on a day in January. Its columns are in the order of their names.
    fn inserted(day: u8, row: Value) -> Writes {
        let Value::Object(values) = row else { unreachable!() };
        let type_of = |value: &Value| if value.is_number() { "int4" } else { "text" };
        let columns = values.iter().map(|(name, value)| (name.clone(), type_of(value).to_owned())).collect();
        let (key, former) = Default::default();
        let row = WrittenRow {
            event: Uuid::nil(),
            handler: "give".into(),
            table: "t".into(),
            was: Effect::Inserted,
            key,
            values,
            former,
        };
        let at = Timestamp::from_rfc3339(&format!("2027-01-{day:02}T09:30:00Z")).unwrap();
        Writes {
            at,
            rows: vec![row],
            tables: [("t".to_owned(), WrittenTable { columns, ..WrittenTable::default() })].into(),
        }
    }

    fn compared(expected: &Writes, written: &Writes) -> Vec<String> {
        let found = differences([&Flow::default(); 2], "shop", expected, written);
        found.iter().map(|it| format!("{} {}", it.field, it.values().join(" "))).collect()
    }

    #[test]
    fn a_value_counts_through_a_rename_and_an_added_column_does_not() {
        let expected = inserted(5, json!({ "cents": 199, "for": "ann" }));
        assert_eq!(compared(&expected, &inserted(5, json!({ "amount": 199, "for": "ann", "tax": 7 }))), [""; 0]);
        assert_eq!(
            compared(&expected, &inserted(5, json!({ "amount": 19990, "for": "ann" }))),
            ["rows.t.cents 199 19990"]
        );
        assert_eq!(compared(&expected, &inserted(5, json!({ "cents": 199, "for": null }))), ["rows.t.for ann null"]);
        let nothing = Writes { rows: Vec::new(), ..expected.clone() };
        assert_eq!(compared(&expected, &nothing), [r#"rows.t {"inserted":{"cents":199,"for":"ann"}} (not written)"#]);
        assert_eq!(compared(&nothing, &expected).len(), 1);
    }

    #[test]
    fn chance_order_and_the_clock_are_no_differences_and_hide_none() {
        let run = |day: u8, id: &str, skus: [&str; 2]| {
            inserted(day, json!({ "due": format!("2027-01-{}", day + 14), "id": id, "skus": skus }))
        };
        let mut expected = run(5, "a", ["mug", "pen"]);
        learn_varying(&mut expected, &run(5, "b", ["pen", "mug"]));
        assert_eq!(not_compared("shop", &expected), ["shop rows.t.id", "shop rows.t.skus in any order"]);
        assert_eq!(compared(&expected, &run(15, "c", ["pen", "mug"])), [""; 0]);
        assert_eq!(compared(&expected, &run(15, "c", ["mug", "mug"])).len(), 1);
        let later = Writes { at: expected.at, ..run(15, "c", ["mug", "pen"]) };
        assert_eq!(compared(&expected, &later), ["rows.t.due 2027-01-19 2027-01-29"]);
    }
}
