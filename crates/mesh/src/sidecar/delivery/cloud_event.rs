//! Writes an event in the CloudEvents JSON format, so that one signature covers its attributes and its data.

use std::collections::BTreeMap;

use envelope::{Metadata, TraceContext};
use serde::Serialize;
use serde_json::value::RawValue;

/// Names that a producer's extension must not take. The SDK for JavaScript refuses an event with one of the last two.
const RESERVED: [&str; 5] = ["attempt", "data", "delivery", "datacontentencoding", "schemaurl"];

#[derive(Serialize)]
struct CloudEvent<'a> {
    #[serde(flatten)]
    attributes: BTreeMap<&'a str, String>,
    attempt: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    delivery: Option<&'a str>,
    data: &'a RawValue,
}

pub(crate) fn encode(
    metadata: &Metadata,
    data: &RawValue,
    trace: Option<TraceContext>,
    attempt: u32,
    delivery: Option<&str>,
) -> serde_json::Result<String> {
    let Metadata { event_type, revision, sequence, .. } = metadata;
    let (traceparent, tracestate) = trace.map(|trace| (trace.traceparent, trace.tracestate)).unzip();
    let required = [
        ("specversion", "1.0".to_owned()),
        ("id", metadata.id.to_string()),
        ("source", metadata.source.clone()),
        ("type", event_type.to_string()),
        ("subject", metadata.key.clone()),
        ("time", metadata.time.to_string()),
        ("datacontenttype", "application/json".to_owned()),
        ("dataschema", format!("urn:mesh:schema:{}:{}:{revision}", event_type.qualified_name(), event_type.major)),
        ("correlationid", metadata.correlation_id.to_string()),
    ];
    let optional = [
        ("causationid", metadata.causation_id.map(|id| id.to_string())),
        ("sequence", (*sequence > 0).then(|| format!("{sequence:020}"))),
        ("traceparent", traceparent),
        ("tracestate", tracestate.flatten()),
    ];
    let extensions = metadata.extensions.iter().filter_map(|(name, value)| Some((attribute(name)?, value.clone())));
    let optional = optional.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let attributes = extensions.chain(required).chain(optional).collect();
    serde_json::to_string(&CloudEvent { attributes, attempt, delivery, data })
}

/// The attribute for an extension's header. `None` if its name would make an SDK refuse the whole event.
fn attribute(header: &str) -> Option<&str> {
    let name = header.strip_prefix("ce-")?;
    let is_valid = name.len() <= 20 && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    (is_valid && !RESERVED.contains(&name)).then_some(name)
}
