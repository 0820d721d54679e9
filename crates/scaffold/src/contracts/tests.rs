//! Tests the rules of `meshctl contracts`.

use std::fs;
use std::path::Path;

use envelope::Timestamp;
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;
use sagamesh_contracts::Roles;
use serde_json::{Value, json};

use super::compatible::{losses, problems, unmet};
use super::{check, docs, obstacles, waiver};
use crate::graph::Finding;

const EVENT: &str = "parcels.booked";

/// A schema that follows the house rules.
fn schema(revision: u16) -> Value {
    json!({
        "$id": format!("urn:mesh:schema:{EVENT}:1:{revision}"),
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "Booked",
        "description": "A parcel was booked.",
        "type": "object",
        "required": ["parcel_id", "weight"],
        "properties": {
            "parcel_id": { "description": "The parcel.", "type": "string", "format": "uuid" },
            "weight": { "description": "In grams.", "type": "integer", "minimum": 1, "maximum": 30_000 },
            "class": { "description": "How fast.", "anyOf": [
                { "description": "At once.", "const": "express", "type": "string" },
                { "description": "Any other code.", "type": "string" },
            ] },
            "parts": { "description": "What is in it.", "type": "array", "items": {
                "description": "One part.", "type": "object", "required": ["sku"],
                "properties": { "sku": { "description": "Which.", "type": "string", "pattern": "^[a-z]+$" } },
            } },
        },
        "x-event": { "type": format!("{EVENT}.v1"), "publisher": "parcels", "key": "parcel_id", "outcome": ["entry"] },
    })
}

/// A contracts folder on disk with one event and one consumer.
struct Contracts {
    folder: tempfile::TempDir,
}

impl Contracts {
    /// Creates valid, locked contracts.
    fn new() -> Self {
        let contracts = Self { folder: tempfile::tempdir().unwrap() };
        contracts.write(&format!("schemas/{EVENT}/v1/r1.schema.json"), &schema(1));
        let sample = json!({ "parcel_id": "0198c2f0-0000-7000-8000-000000000001", "weight": 900, "class": "express" });
        contracts.write(&format!("schemas/{EVENT}/v1/samples/express.json"), &sample);
        contracts.catalogue(1);
        let need = json!({
            "type": "object", "required": ["weight"], "properties": { "weight": { "type": "integer" } },
            "x-headers": ["ce-id", "ce-type"],
        });
        contracts.write("needs/booked.json", &need);
        contracts.read().enter_new_files().unwrap();
        contracts
    }

    fn catalogue(&self, revision: u16) {
        let parcels = json!({
            "service": "parcels",
            "facts": [{ "type": format!("{EVENT}.v1"), "revision": revision, "outcome": ["entry"] }],
            "actions": [{ "name": "book", "emits": [EVENT] }],
            "reactions": [],
        });
        let scales = json!({
            "service": "scales", "facts": [],
            "reactions": [{ "subscriber": "weigh", "on": EVENT, "majors": [1], "emits": [] }],
            "needs": { format!("{EVENT}.v1"): "needs/booked.json" },
        });
        self.write("catalogue/parcels.json", &parcels);
        self.write("catalogue/scales.json", &scales);
    }

    /// Adds a revision and locks it.
    fn release(&self, revision: u16, schema: &Value) {
        self.write(&format!("schemas/{EVENT}/v1/r{revision}.schema.json"), schema);
        self.catalogue(revision);
        self.read().enter_new_files().unwrap();
    }

    fn write(&self, name: &str, value: &Value) {
        let path = self.folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, value.to_string()).unwrap();
    }

    fn read(&self) -> ContractFolder {
        ContractFolder::read(self.folder.path()).unwrap()
    }

    /// The rule and subject of every finding.
    fn found(&self) -> Vec<(&'static str, String)> {
        check::all(&[self.read()]).into_iter().map(|finding| (finding.rule, finding.subject)).collect()
    }
}

fn pair(rule: &'static str, subject: &str) -> (&'static str, String) {
    (rule, subject.to_owned())
}

#[test]
fn our_own_contracts_may_be_released() {
    let folder = ContractFolder::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../events")).unwrap();
    assert!(folder.events().len() >= 9 && folder.samples.len() >= 9 && folder.needs.len() >= 9, "all of it was read");
    let findings = check::all(&[folder]);
    let wrong: Vec<String> = findings.iter().filter(|finding| finding.is_error()).map(Finding::to_string).collect();
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn contracts_of_another_repository_may_be_released() {
    assert_eq!(Contracts::new().found(), []);
}

#[test]
fn edited_removed_and_unlocked_files_are_reported() {
    let contracts = Contracts::new();
    let name = format!("{EVENT}/v1/samples/express.json");
    contracts.write(
        &format!("schemas/{name}"),
        &json!({ "parcel_id": "0198c2f0-0000-7000-8000-000000000001", "weight": 1 }),
    );
    assert_eq!(contracts.found(), [pair("released-edited", &name)]);
    fs::remove_file(contracts.folder.path().join("schemas").join(&name)).unwrap();
    let found = contracts.found();
    assert_eq!(found, [pair("released-removed", &name), pair("no-sample", "parcels.booked.v1")]);

    let contracts = Contracts::new();
    contracts.write("schemas/parcels.booked/notes.json", &json!({}));
    assert_eq!(
        contracts.found(),
        [pair("not-locked", "parcels.booked/notes.json"), pair("misplaced", "parcels.booked/notes.json")]
    );
}

#[test]
fn a_new_revision_is_locked_and_an_incompatible_one_is_rejected() {
    let contracts = Contracts::new();
    let name = format!("{EVENT}/v1/r2.schema.json");
    let mut later = schema(2);
    later["properties"]["note"] = json!({ "description": "A word.", "type": "string", "pattern": "^.{0,9}$" });
    contracts.write(&format!("schemas/{name}"), &later);
    assert_eq!(contracts.found(), [pair("not-locked", &name), pair("revision", "parcels.booked.v1")]);
    contracts.catalogue(2);
    assert_eq!(contracts.read().enter_new_files().unwrap(), std::slice::from_ref(&name));
    assert_eq!(contracts.found(), []);

    later["required"] = json!(["note", "parcel_id", "weight"]);
    contracts.write(&format!("schemas/{name}"), &later);
    let found = contracts.found();
    // The first revision's sample lacks a field that the second requires.
    let sample = format!("{EVENT}/v1/samples/express.json");
    assert_eq!(found, [pair("released-edited", &name), pair("incompatible", &name), pair("sample-invalid", &sample)]);
}

/// Schema generators write an optional field as nullable, and its nested fields too. Both levels may gain fields.
#[test]
fn an_optional_field_of_any_shape_is_compatible() {
    let contracts = Contracts::new();
    let note = json!({ "description": "A word.", "type": ["string", "null"], "pattern": "^.{0,9}$", "default": null });
    let sender = json!({ "description": "A person.", "type": "object", "properties": { "note": note } });
    let mut grown = schema(2);
    grown["properties"]["sender"] = json!({ "description": "Whose it is.", "anyOf": [sender, { "type": "null" }] });
    contracts.release(2, &grown);
    assert_eq!(contracts.found(), []);

    grown["$id"] = schema(3)["$id"].take();
    grown["properties"]["sender"]["anyOf"][0]["properties"]["class"] =
        json!({ "description": "How dear.", "anyOf": [schema(1)["properties"]["class"], { "type": "null" }] });
    contracts.release(3, &grown);
    assert_eq!(contracts.found(), []);

    // The rules also apply inside an optional field: writers of revisions 2 and 3 may omit this nested field.
    grown["$id"] = schema(4)["$id"].take();
    grown["properties"]["sender"]["anyOf"][0]["properties"]["class"] = schema(1)["properties"]["class"].take();
    grown["properties"]["sender"]["anyOf"][0]["required"] = json!(["class"]);
    contracts.release(4, &grown);
    let incompatible = pair("incompatible", &format!("{EVENT}/v1/r4.schema.json"));
    assert_eq!(contracts.found(), [incompatible.clone(), incompatible]);
}

/// A consumer of two major versions sees their events in one order only if both have the same key.
#[test]
fn a_new_major_version_must_keep_the_key() {
    let moved = |key: &str| {
        let contracts = Contracts::new();
        let mut newer = schema(1);
        newer["x-event"]["key"] = json!(key);
        contracts.write(&format!("schemas/{EVENT}/v2/r1.schema.json"), &newer);
        let found = check::all(&[contracts.read()]).into_iter().filter(|finding| finding.rule == "key-moved");
        found.map(|finding| (finding.subject, finding.detail)).collect::<Vec<_>>()
    };
    assert_eq!(moved("parcel_id"), []);
    let found = moved("weight");
    let [(subject, detail)] = &found[..] else { panic!("not one finding: {found:?}") };
    assert_eq!(subject, "parcels.booked.v2");
    assert!(detail.starts_with("its key is \"weight\", that of v1 is \"parcel_id\""), "{detail}");
}

#[test]
fn two_major_versions_count_as_one_event() {
    let contracts = Contracts::new();
    contracts.write(&format!("schemas/{EVENT}/v2/r1.schema.json"), &schema(1));
    assert_eq!(
        super::Report::new(&[contracts.read()], Vec::new()).to_string(),
        "1 events of 2 services: may be released"
    );
}

#[test]
fn revision_gaps_and_wrong_identities_are_reported() {
    let contracts = Contracts::new();
    let name = format!("{EVENT}/v1/r3.schema.json");
    let mut odd = schema(2);
    odd["x-event"]["key"] = json!("class");
    contracts.write(&format!("schemas/{name}"), &odd);
    contracts.catalogue(3);
    contracts.read().enter_new_files().unwrap();
    let expected = [
        pair("revision-gap", &name),
        pair("identity", &name), // its $id
        pair("identity", &name), // a key that may be absent
        pair("incompatible", &name),
    ];
    assert_eq!(contracts.found(), expected);
}

#[test]
fn needs_are_checked_against_schema_samples_and_headers() {
    let of = |need: Value| {
        let contracts = Contracts::new();
        contracts.write("needs/booked.json", &need);
        contracts.found()
    };
    let member = |name: &str, member_type: &str| json!({ "type": "object", "required": [name], "properties": { name: { "type": member_type } } });
    let subject = "scales of parcels.booked.v1";
    assert_eq!(of(member("weight", "integer")), []);
    assert_eq!(
        of(member("weight", "string")),
        [pair("need", subject), pair("need-sample", "parcels.booked/v1/samples/express.json")]
    );
    // The field is in the sample, but the schema does not guarantee it.
    assert_eq!(of(member("class", "string")), [pair("need", subject)]);
    assert_eq!(of(json!({ "type": "object", "x-headers": ["ce-causationid"] })), [pair("need", subject)]);
}

/// A consumer-only team keeps a catalogue and needs, and also passes its publishers' folder.
#[test]
fn a_consumer_only_folder_is_checked_with_its_publishers_folder() {
    let publisher = Contracts::new();
    let consumer = tempfile::tempdir().unwrap();
    let entry = json!({
        "service": "labels", "facts": [],
        "reactions": [{ "subscriber": "print", "on": EVENT, "majors": [1], "emits": [] }],
        "needs": { format!("{EVENT}.v1"): "booked.json" },
    });
    fs::create_dir(consumer.path().join("catalogue")).unwrap();
    fs::write(consumer.path().join("catalogue/labels.json"), entry.to_string()).unwrap();
    fs::write(
        consumer.path().join("booked.json"),
        json!({ "type": "object", "required": ["parcel_id"],
        "properties": { "parcel_id": { "type": "string" } } })
        .to_string(),
    )
    .unwrap();
    let labels = ContractFolder::read(consumer.path()).unwrap();
    let alone: Vec<_> = check::all(std::slice::from_ref(&labels)).into_iter().map(|finding| finding.rule).collect();
    assert_eq!(alone, ["need", "unknown-fact"]);
    assert_eq!(check::all(&[publisher.read(), labels]), []);
}

/// A named change to a schema.
type Edit<'a> = (&'a str, &'a dyn Fn(&mut Value));

/// Within a major version, a reader of any revision can read the events of every other revision.
#[test]
fn only_optional_fields_and_codes_of_open_sets_may_be_added() {
    let edited = |edit: &dyn Fn(&mut Value)| {
        let mut later = schema(2);
        edit(&mut later);
        problems(&schema(1), &later).len()
    };
    let allowed: [Edit<'_>; 5] = [
        ("nothing", &|_| {}),
        ("an optional field", &|s| s["properties"]["note"] = json!({ "type": "string" })),
        ("an optional field of an item", &|s| {
            s["properties"]["parts"]["items"]["properties"]["note"] = json!({ "type": "string" });
        }),
        ("a code of an open set", &|s| {
            s["properties"]["class"]["anyOf"]
                .as_array_mut()
                .unwrap()
                .insert(0, json!({ "const": "slow", "type": "string" }));
        }),
        ("descriptions, and the order of required fields", &|s| {
            s["description"] = json!("Somebody booked a parcel.");
            s["required"] = json!(["weight", "parcel_id"]);
        }),
    ];
    for (name, edit) in allowed {
        assert_eq!(edited(edit), 0, "{name}");
    }
    let forbidden: [Edit<'_>; 17] = [
        ("requiring an undeclared field", &|s| s["required"] = json!(["ghost", "parcel_id", "weight"])),
        ("a required field", &|s| {
            s["properties"]["note"] = json!({ "type": "string" });
            s["required"] = json!(["note", "parcel_id", "weight"]);
        }),
        ("removing an optional field", &|s| {
            s["properties"].as_object_mut().unwrap().remove("class");
        }),
        ("required to optional", &|s| s["required"] = json!(["parcel_id"])),
        ("optional to required", &|s| s["required"] = json!(["class", "parcel_id", "weight"])),
        ("another type", &|s| s["properties"]["weight"]["type"] = json!("string")),
        ("a removed code", &|s| {
            s["properties"]["class"]["anyOf"].as_array_mut().unwrap().remove(0);
        }),
        ("a closed set", &|s| {
            s["properties"]["class"]["anyOf"].as_array_mut().unwrap().pop();
        }),
        ("a tighter range", &|s| s["properties"]["weight"]["maximum"] = json!(20_000)),
        ("a wider range", &|s| s["properties"]["weight"]["maximum"] = json!(40_000)),
        ("another pattern", &|s| {
            s["properties"]["parts"]["items"]["properties"]["sku"]["pattern"] = json!("^[a-z0-9]+$");
        }),
        ("another format", &|s| s["properties"]["parcel_id"]["format"] = json!("uri")),
        ("a default", &|s| s["properties"]["class"]["default"] = json!("express")),
        ("multipleOf", &|s| s["properties"]["weight"]["multipleOf"] = json!(10)),
        ("additionalProperties", &|s| s["additionalProperties"] = json!(false)),
        ("another key", &|s| s["x-event"]["key"] = json!("weight")),
        ("items of another kind", &|s| {
            s["properties"]["parts"].as_object_mut().unwrap().remove("items");
        }),
    ];
    for (name, edit) in forbidden {
        assert_ne!(edited(edit), 0, "{name}");
    }
}

/// A set is open when its last branch accepts any string, regardless of how the other codes are written.
#[test]
fn a_code_may_be_added_to_an_open_set_and_to_no_other() {
    let code = |name: &str| json!({ "const": name, "type": "string" });
    let codes = |names: &[&str]| json!({ "enum": names, "type": "string" });
    let any = json!({ "description": "Any other code.", "type": "string" });
    let changed = |before: Value, after: Value| problems(&json!({ "anyOf": before }), &json!({ "anyOf": after })).len();
    assert_eq!(changed(json!([code("express"), any]), json!([code("express"), code("slow"), any])), 0);
    assert_eq!(changed(json!([codes(&["express"]), any]), json!([codes(&["express", "slow"]), any])), 0);
    assert_eq!(changed(json!([codes(&["express", "slow"]), any]), json!([code("express"), any])), 1, "one is gone");
    assert_eq!(changed(json!([code("express")]), json!([code("express"), code("slow")])), 1);
    assert_eq!(
        changed(json!([code("air"), codes(&["express"])]), json!([code("air"), codes(&["express", "slow"])])),
        1
    );
    assert_eq!(problems(&codes(&["express"]), &codes(&["express", "slow"])).len(), 1);
}

/// A path, and the schema that has another one there.
type Place<'a> = (&'a str, &'a dyn Fn(&Value) -> Value);

#[test]
fn revisions_are_compared_inside_lists_maps_and_unions() {
    let variant = |kind: &str, field: &Value| json!({ "type": "object", "required": ["kind"], "properties": { "kind": { "const": kind }, "it": field } });
    let bare = json!({ "type": "object" });
    let date = json!({ "format": "date" });
    let time = json!({ "format": "date-time" });
    let with = |field: &Value| json!({ "type": "object", "properties": { "due": field } });
    let places: [Place<'_>; 4] = [
        ("body[]", &|inner| json!({ "type": "array", "items": inner })),
        ("body[]", &|inner| json!({ "type": "object", "additionalProperties": inner })),
        ("body[1]", &|inner| json!({ "type": "array", "prefixItems": [bare, inner] })),
        ("body.it", &|inner| json!({ "oneOf": [variant("card", &bare), variant("bank", inner)] })),
    ];
    for (path, place) in places {
        assert_eq!(problems(&place(&bare), &place(&with(&date))), [""; 0], "{path}");
        let expected = format!(r#"{path}.due: format was "date" and is "date-time""#);
        assert_eq!(problems(&place(&with(&date)), &place(&with(&time))), [expected]);
    }
}

#[test]
fn a_subscriber_loses_only_what_it_reads_and_the_key() {
    let need = json!({ "properties": { "weight": { "type": "integer" }, "class": { "type": "string" } } });
    let lost = |edit: &dyn Fn(&mut Value)| {
        let mut after = schema(1);
        edit(&mut after);
        losses(Some(&need), &schema(1), &after)
    };
    assert_eq!(lost(&|s| s["properties"]["parts"] = json!({ "type": "boolean" })), [""; 0]);
    assert_eq!(lost(&|s| s["properties"]["weight"]["maximum"] = json!(10)), [""; 0]);
    let wider = lost(&|s| s["properties"]["weight"]["maximum"] = json!(40_000));
    assert_eq!(wider, ["body.weight is read with maximum 30000, and its maximum is 40000"]);
    let vanished = lost(&|s| drop(s["properties"].as_object_mut().unwrap().remove("class")));
    assert_eq!(vanished, ["body.class is read and does not exist"]);
    assert_eq!(lost(&|s| s["x-event"]["key"] = json!("weight")), [r#"x-event.key was "parcel_id" and is "weight""#]);
}

#[test]
fn house_rules_apply_at_every_nesting_level() {
    let of = |edit: &dyn Fn(&mut Value)| {
        let contracts = Contracts::new();
        let mut odd = schema(1);
        edit(&mut odd);
        contracts.write(&format!("schemas/{EVENT}/v1/r1.schema.json"), &odd);
        contracts.found().into_iter().filter(|(rule, _)| *rule == "house-rule").count()
    };
    assert_eq!(of(&|_| {}), 0);
    assert_eq!(of(&|s| s["properties"]["weight"]["type"] = json!("number")), 1);
    assert_eq!(of(&|s| s["properties"]["weight"]["maximum"] = json!(9_007_199_254_740_992_i64)), 1);
    assert_eq!(of(&|s| s["properties"]["weight"].as_object_mut().unwrap().remove("minimum").map(drop).unwrap()), 1);
    assert_eq!(of(&|s| s["properties"]["parts"]["items"]["properties"]["sku"]["description"] = json!("x")), 1);
    assert_eq!(of(&|s| s["properties"]["parts"]["items"]["enum"] = json!(["a"])), 1);
    assert_eq!(of(&|s| s["properties"]["parcel_id"]["format"] = json!("uri")), 0);
    assert_eq!(of(&|s| s["properties"]["parcel_id"]["format"] = json!("barcode")), 1);
    assert_eq!(of(&|s| s["properties"]["class"]["anyOf"][0]["const"] = json!("Express!")), 1);
    assert_eq!(of(&|s| s["properties"]["class"]["anyOf"][1]["enum"] = json!(["slow"])), 1, "closed");
    assert_eq!(of(&|s| s["properties"]["weight"]["type"] = json!(["integer", "null"])), 1, "required, and null");
    let float = json!({ "type": "number" });
    for (keyword, inner) in
        [("additionalProperties", float.clone()), ("prefixItems", json!([float])), ("oneOf", json!([float]))]
    {
        assert_eq!(of(&|s| s["properties"]["parts"][keyword] = inner.clone()), 1, "{keyword}");
    }
}

#[test]
fn a_closed_set_and_free_text_get_warnings_and_a_float_is_an_error() {
    let contracts = Contracts::new();
    let obstacles = |schema: &Value| {
        contracts.write(&format!("schemas/{EVENT}/v1/r2.schema.json"), schema);
        let files = ContractFiles::named(contracts.folder.path()).unwrap();
        obstacles::of(&files, &contracts.read()).unwrap().into_iter().map(|finding| finding.detail).collect::<Vec<_>>()
    };
    let mut later = schema(2);
    later["properties"]["size"] = json!({ "description": "How big.", "type": "string", "enum": ["S", "L"] });
    later["properties"]["note"] = json!({ "description": "Any words.", "type": "string" });
    assert_eq!(obstacles(&later), [""; 0]);
    assert_eq!(contracts.found().iter().filter(|(rule, _)| *rule == "house-rule").count(), 2);
    later["properties"]["note"]["type"] = json!("number");
    assert_eq!(obstacles(&later), ["body.note is a float: use an integer of a smaller unit, or a decimal"]);
}

#[test]
fn needs_must_be_guaranteed_at_every_nesting_level() {
    let need = json!({ "type": "object", "properties": { "parts": { "type": "array", "items": {
        "type": "object", "required": ["sku", "count"], "properties": { "sku": { "type": "string" } } } } } });
    assert_eq!(unmet("body", &need, &schema(1)), ["body.parts[].count is relied on and not guaranteed"]);
}

#[test]
fn a_waiver_applies_until_it_expires_and_is_then_an_error() {
    let contracts = Contracts::new();
    fs::create_dir(contracts.folder.path().join("waivers")).unwrap();
    let text = "# Why\n\nrule: house-rule\nsubject: parcels.booked\nexpires: 2026-03-01\n\nAgreed with everybody.\n";
    fs::write(contracts.folder.path().join("waivers/weight.md"), text).unwrap();
    let files = || super::ContractFiles::named(contracts.folder.path()).unwrap();
    let at = |time: &str| {
        let findings = vec![Finding::error("house-rule", EVENT, "wrong"), Finding::error("need", EVENT, "wrong")];
        let time: Timestamp = time.parse().unwrap();
        let found = waiver::apply(findings, &[files()], time).unwrap();
        found.into_iter().filter(Finding::is_error).map(|finding| finding.rule).collect::<Vec<_>>()
    };
    assert_eq!(at("2026-02-28T23:59:59.999Z"), ["need"]);
    assert_eq!(at("2026-03-01T00:00:00.000Z"), ["house-rule", "need", "waiver-expired"]);
    fs::write(contracts.folder.path().join("waivers/weight.md"), "rule: house-rule\nexpires: soon\n").unwrap();
    assert!(waiver::apply(Vec::new(), &[files()], "2026-02-28T00:00:00.000Z".parse().unwrap()).is_err());
}

#[test]
fn the_reference_lists_each_field_and_its_readers() {
    let mut roles = Roles::default();
    roles.rests.insert(EVENT.to_owned());
    let page = docs::page(&[Contracts::new().read()], &roles).to_string();
    let expected = "\
# Events

## Booked

A parcel was booked.

- On the wire: `parcels.booked.v1`, revision 1, ordered by `parcel_id`
- Part: entry, rests
- Published by: parcels/book
- Consumed by: scales/weigh

| field | form | | meaning | read by |
|---|---|---|---|---|
| `class` | code: express, or another | optional | How fast. |  |
| `parcel_id` | UUID |  | The parcel. |  |
| `parts` | array | optional | What is in it. |  |
| `parts[].sku` | string like ^[a-z]+$ |  | Which. |  |
| `weight` | integer |  | In grams. | scales |

";
    assert_eq!(page, expected);
}
