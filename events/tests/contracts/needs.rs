//! Checks the fields that consumers need against the schemas that publishers guarantee.

use std::{collections::BTreeSet, path::Path};

use events::{all, asyncapi, catalogue};
use serde_json::Value;

use crate::{
    released::{files, read},
    samples::{self, validator},
};

/// Service, type, schema.
fn needs() -> Vec<(String, String, Value)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let entries = catalogue::services().expect("readable entries").into_iter();
    entries
        .flat_map(|entry| entry.needs.into_iter().map(move |(name, path)| (entry.service.clone(), name, path)))
        .map(|(service, name, path)| (service, name, serde_json::from_slice(&read(&root.join(path))).expect("JSON")))
        .collect()
}

#[test]
fn every_consumed_event_has_a_needs_file_and_none_is_unused() {
    let needs: BTreeSet<_> = needs().into_iter().map(|(service, name, _)| format!("{service}/{name}")).collect();
    let consumed: BTreeSet<_> = catalogue::services()
        .expect("readable entries")
        .iter()
        .flat_map(|entry| entry.reactions.iter().map(|r| format!("{}/{}.v{}", entry.service, r.on, r.majors[0])))
        .collect();
    assert_eq!(needs, consumed);
    assert_eq!(files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("needs")).len(), needs.len());
}

/// Every field that a consumer reads is declared, required and of the same type in the publisher's schema.
#[test]
fn publishers_guarantee_the_fields_that_consumers_need() {
    fn covered(path: &str, need: &Value, promise: &Value) {
        let string_of_any_code = need["type"] == "string" && promise["anyOf"].is_array();
        assert!(
            need["type"] == promise["type"] || string_of_any_code,
            "{path}: {} is not {}",
            promise["type"],
            need["type"]
        );
        for name in need["required"].as_array().into_iter().flatten() {
            assert!(promise["required"].as_array().is_some_and(|promised| promised.contains(name)), "{path}.{name}");
        }
        for (name, member) in need["properties"].as_object().into_iter().flatten() {
            covered(&format!("{path}.{name}"), member, &promise["properties"][name]);
        }
        if let Some(items) = need.get("items") {
            covered(&format!("{path}[]"), items, &promise["items"]);
        }
    }
    for (service, name, need) in needs() {
        let event = all().into_iter().find(|event| event.event_type.to_string() == name);
        let event = event.unwrap_or_else(|| panic!("{service} needs {name}, which no service publishes"));
        covered(&format!("{service} of {name}"), &need, &event.schema);
    }
}

#[test]
fn every_sample_satisfies_every_reader() {
    let samples = samples::current();
    for (service, name, need) in needs() {
        let validator = validator(&need);
        let of_event: Vec<_> = samples.iter().filter(|(event, ..)| event.event_type.to_string() == name).collect();
        assert!(!of_event.is_empty(), "{name}");
        for (_, path, body) in of_event {
            assert!(validator.is_valid(body), "{service}: {}", path.display());
        }
    }
}

#[test]
fn needed_headers_are_required_of_publishers() {
    let document = asyncapi::document().expect("a readable catalogue");
    let required = document["components"]["schemas"]["headers"]["required"].as_array().expect("a list").clone();
    for (service, name, need) in needs() {
        let headers = need["x-headers"].as_array().unwrap_or_else(|| panic!("{service}: {name} has no x-headers"));
        assert!(headers.iter().all(|header| required.contains(header)), "{service}: {name}: {headers:?}");
    }
}
