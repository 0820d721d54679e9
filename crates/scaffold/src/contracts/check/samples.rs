//! Validates sample bodies against every schema and consumer that has to accept them.

use project::contracts::folder::{ContractFolder, SampleFile};
use serde_json::Value;

use crate::graph::Finding;

/// Checks that samples are publishable and satisfy the first and newest revisions of their major version, so that old consumers
/// can read new events.
pub(super) fn check(folder: &ContractFolder) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (event, major) in folder.events() {
        let samples = of(folder, event, major);
        if samples.is_empty() {
            findings.push(Finding::error(
                "no-sample",
                format!("{event}.v{major}"),
                "it has no sample to test consumers with",
            ));
        }
        let revisions = folder.revisions(event, major);
        let ends = [revisions.first(), revisions.last().filter(|_| revisions.len() > 1)];
        for file in ends.into_iter().flatten() {
            findings.extend(satisfied(&samples, &file.schema, "sample-invalid", &file.name));
        }
        findings.extend(samples.iter().filter_map(|sample| publishable(sample)));
    }
    for sample in &folder.samples {
        if folder.newest(&sample.event, sample.major).is_none() {
            findings.push(Finding::error("misplaced", &sample.name, "there is no schema beside it"));
        }
    }
    findings
}

/// Checks that every sample of an event satisfies a consumer's need.
pub(super) fn satisfy(folder: &ContractFolder, event: &str, major: u16, need: &Value, subject: &str) -> Vec<Finding> {
    satisfied(&of(folder, event, major), need, "need-sample", subject)
}

fn of<'a>(folder: &'a ContractFolder, event: &str, major: u16) -> Vec<&'a SampleFile> {
    folder.samples.iter().filter(|sample| sample.event == event && sample.major == major).collect()
}

fn satisfied(samples: &[&SampleFile], schema: &Value, rule: &'static str, schema_name: &str) -> Vec<Finding> {
    let validator = match jsonschema::options().should_validate_formats(true).build(schema) {
        Ok(validator) => validator,
        Err(error) => {
            return vec![Finding::error("no-schema", schema_name, format!("it is not a valid JSON Schema: {error}"))];
        }
    };
    let mut findings = Vec::new();
    for sample in samples {
        // `publishable` reports invalid JSON.
        let Ok(body) = serde_json::from_slice::<Value>(&sample.body) else { continue };
        for error in validator.iter_errors(&body) {
            let detail = format!("{error} at {:?}, by {schema_name}", error.instance_path().to_string());
            findings.push(Finding::error(rule, &sample.name, detail));
        }
    }
    findings
}

/// Checks that the outbox would accept the body: it must fit the JSON profile and have no nulls.
fn publishable(sample: &SampleFile) -> Option<Finding> {
    if let Err(error) = envelope::profile::check(&sample.body) {
        return Some(Finding::error("sample-unpublishable", &sample.name, error.to_string()));
    }
    let body: Value = serde_json::from_slice(&sample.body).ok()?;
    has_null(&body).then(|| Finding::error("sample-unpublishable", &sample.name, "it has a null: leave the field out"))
}

fn has_null(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.iter().any(has_null),
        Value::Object(members) => members.values().any(has_null),
        _ => false,
    }
}
