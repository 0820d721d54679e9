//! Generates AsyncAPI 3 documents, for a whole mesh or for one service.

mod headers;

pub use headers::always as required_headers;

use envelope::EventType;
use serde_json::{Map, Value, json};

use crate::catalogue::{Reaction, ServiceEntry};

/// The document's description: the rules that a service in another language must follow, beyond the schemas.
const ABOUT: &str = "\
Services publish events and consume those of others; there is no coordinator. Every event is one NATS JetStream message in \
the stream `EVT`: CloudEvents 1.0 attributes in headers (binary mode), a bare JSON object as body.

**Subject.** `evt.<domain>.<event>.v<major>.<bucket>`. The bucket is FNV-1a (32 bits, offset basis 2166136261, prime \
16777619) of the UTF-8 bytes of the key, modulo 64, in decimal without padding. Events with the same \
key share a bucket. A message whose subject and headers disagree is not handled.

**Reading.** Pull from the durable consumer that is named after your service; it already exists, so do not create it. \
Acknowledge after your own transaction is committed. Messages arrive more than once and, between keys and services, in any \
order: record `ce-id` in the same transaction as the effect, and make any two events reach the same state in either order. \
Fold header names to lower case; two different values under one name are an error; undo percent-encoding once. Ignore fields \
that you do not know, treat null as absent, take `1.0` and `1e3` as integers. Preserve unknown enum values; never guess. \
Dead-letter an unreadable message with its bytes, and report it; never drop it or retry it for ever. A newer major version is \
delayed first, since your next release may read it.

**Writing.** Store the message in the transaction of its effect (an outbox) and publish it afterwards, until the stream acknowledges it with \
a sequence above 0. Retry with the same `ce-id`. Body: UTF-8 without byte order mark, no duplicate field, no null, at \
most 32 levels, no U+0000, no lone surrogate, integers within ±(2^53 - 1), at most 61440 bytes; headers at most 4096 bytes. \
Header values are visible ASCII without `%` and `\"`. Write only fields that the schema declares.

**Ids.** An event's id is derived, so that handling a message again publishes the same ids: a UUIDv8 whose first 48 bits are those \
of the causing event's id and whose rest is SHA-256 over four parts, each prefixed with its length as 8 bytes big-endian: the text \
`mesh.event.1`, the 16 bytes of the causing id, `<service>/<subscriber>`, and the event's position in the handler's output (from \
0) as 4 bytes big-endian. An entry event's id is a fresh UUIDv7.

**Versions.** A dual-published event arrives once in each major version, the oldest first. Each message has its own `ce-id`, and all share one `ce-occurrenceid`, which is the id of major version 1. Without that header, the occurrence id is `ce-id`. Consume one major version. If more than one may reach you, for instance while your filter moves from one to the next, deduplicate by the occurrence id instead of `ce-id`, and derive ids from it. The id of major version n, from 2 on, is also derived from four parts: `mesh.major.1`, the 16 bytes of the occurrence id, an empty part, and n as 2 bytes big-endian.";

/// The AsyncAPI document of these services.
///
/// `schemas` has the newest schema of each published major version, as in `schemas/` of a contracts folder. A consumed
/// event without a schema there, such as another project's, gets a channel and a message without a payload.
pub fn document<'a>(
    title: &str,
    schemas: impl IntoIterator<Item = (EventType, &'a Value)>,
    services: &[ServiceEntry],
) -> Value {
    let mut messages = Map::new();
    let mut operations = Map::new();
    for (event_type, schema) in schemas {
        let name = event_type.to_string();
        operations.extend([send(&event_type.domain, &name)]);
        messages.insert(name.clone(), message_with(&name, schema));
    }
    for entry in services {
        for reaction in &entry.reactions {
            for major in &reaction.majors {
                let name = format!("{}.v{major}", reaction.on);
                messages.entry(&name).or_insert_with(|| message(&name));
                operations.extend([receive(&entry.service, reaction, *major)]);
            }
        }
    }
    json!({
        "asyncapi": "3.0.0",
        "info": { "title": title, "version": "1.0.0", "description": ABOUT },
        "defaultContentType": "application/json",
        "channels": messages.keys().map(|name| (name.clone(), channel(name))).collect::<Map<_, _>>(),
        "operations": operations,
        "components": { "messages": messages, "schemas": { "headers": headers::schema() } },
    })
}

/// The AsyncAPI document of one service, with only the events that it publishes or consumes. Catalogue tools read a document as
/// one application. `schemas` is as for [`document`].
pub fn service_document<'a>(
    service: &ServiceEntry,
    schemas: impl IntoIterator<Item = (EventType, &'a Value)>,
) -> Value {
    let name = &service.service;
    let consumes = |event_type: &EventType| {
        let event = event_type.qualified_name();
        service.reactions.iter().any(|reaction| reaction.on == event && reaction.majors.contains(&event_type.major))
    };
    let used = schemas.into_iter().filter(|(event_type, _)| event_type.domain == *name || consumes(event_type));
    let mut document = document(name, used, std::slice::from_ref(service));
    if let Value::Object(operations) = &mut document["operations"] {
        // The events that it consumes are sent by their own services.
        operations.retain(|id, _| id.starts_with(&format!("{name}.")));
    }
    document
}

fn channel(name: &str) -> Value {
    let buckets: Vec<String> = (0..envelope::BUCKETS).map(|bucket| bucket.to_string()).collect();
    json!({
        "address": format!("evt.{name}.{{bucket}}"),
        "parameters": {
            "bucket": { "description": "FNV-1a 32 of the key modulo 64, in decimal.", "enum": buckets },
        },
        "messages": { name: reference("components/messages", name) },
        "x-jetstream": { "stream": "EVT" },
    })
}

fn message(name: &str) -> Value {
    json!({
        "name": name,
        "contentType": "application/json",
        "correlationId": { "location": "$message.header#/ce-correlationid" },
        "headers": reference("components/schemas", "headers"),
    })
}

fn message_with(name: &str, schema: &Value) -> Value {
    let mut message = message(name);
    for (field, keyword) in [("title", "title"), ("summary", "description"), ("x-dataschema", "$id")] {
        if let Some(value) = schema.get(keyword) {
            message[field] = value.clone();
        }
    }
    let mut schema = schema.clone();
    if let Value::Object(keywords) = &mut schema {
        // `schemaFormat` names the dialect, and an `$id` would change the base that references resolve against.
        keywords.remove("$schema");
        keywords.remove("$id");
    }
    message["payload"] = json!({ "schemaFormat": "application/schema+json;version=draft-07", "schema": schema });
    message
}

fn send(publisher: &str, name: &str) -> (String, Value) {
    let operation = json!({
        "action": "send",
        "channel": reference("channels", name),
        "summary": format!("Only {publisher} may publish it."),
    });
    (format!("{publisher}.send.{name}"), operation)
}

fn receive(service: &str, reaction: &Reaction, major: u16) -> (String, Value) {
    let name = format!("{}.v{major}", reaction.on);
    let emits = if reaction.emits.is_empty() { "nothing".to_owned() } else { reaction.emits.join(", ") };
    let operation = json!({
        "action": "receive",
        "channel": reference("channels", &name),
        "summary": format!("Subscriber {} of {service}. May publish: {emits}.", reaction.subscriber),
        "x-jetstream": { "stream": "EVT", "durable": service, "filter": format!("evt.{name}.*") },
    });
    (format!("{service}.{}.v{major}", reaction.subscriber), operation)
}

fn reference(section: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/{section}/{name}") })
}
