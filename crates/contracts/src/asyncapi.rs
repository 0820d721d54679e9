//! Generates an AsyncAPI 3 document of a whole mesh.

mod headers;

pub use headers::always as required_headers;

use envelope::EventType;
use serde_json::{Map, Value, json};

use crate::catalogue::{Reaction, ServiceEntry};

/// Everything that a program in another language must know to take part, beyond the shapes below it.
const ABOUT: &str = "\
Services publish facts and react to facts of others; nobody coordinates them. Every fact is one NATS JetStream message in \
the stream `EVT`: CloudEvents 1.0 attributes in headers (binary mode), a bare JSON object as body.

**Subject.** `evt.<domain>.<fact>.v<major>.<bucket>`. The bucket is FNV-1a (32 bits, offset basis 2166136261, prime \
16777619) of the UTF-8 bytes of the key, modulo 64, in decimal without padding. Events with the same \
key share a bucket. A message whose subject and headers disagree is not handled.

**Reading.** Pull from the durable consumer that carries your service's name; it exists already and is not yours to create. \
Acknowledge after your own transaction is committed. Messages arrive more than once and, between keys and services, in any \
order: remember `ce-id` in the same transaction as the effect, and let both orders of any two facts end in the same state. \
Fold header names to lower case; two different values under one name are an error; undo percent-encoding once. Ignore members \
that you do not know, treat null as absent, take `1.0` and `1e3` as integers. Keep codes that you do not know; never guess. \
What you cannot read is kept aside with its bytes and reported, never dropped and never retried for ever. A newer major is \
delayed first: your next version may read it.

**Writing.** Store the message in the transaction of its effect and publish it afterwards, until the stream acknowledges it with \
a sequence above 0. Publish again under the same `ce-id`. Body: UTF-8 without byte order mark, no member twice, no null, at \
most 32 levels, no U+0000, no lone surrogate, integers within ±(2^53 - 1), at most 61440 bytes; headers at most 4096 bytes. \
Header values are visible ASCII without `%` and `\"`. Only members that the schema declares.

**Ids.** The id of a fact is derived, so that handling a message again says the same again: a UUIDv8 whose first 48 bits are those \
of the causing event's id and whose rest is SHA-256 over four parts, each behind its length as 8 bytes big-endian: the text \
`mesh.event.1`, the 16 bytes of the causing id, `<service>/<subscriber>`, and the number of the fact within this handling (from \
0) as 4 bytes big-endian. An entry fact's id is a fresh UUIDv7.

**Versions.** A fact that is published in several majors comes once in each, under ids of their own and one `ce-occurrenceid`, the oldest first. The occurrence is what happened; its id is that of the first major, and a message without `ce-occurrenceid` is an occurrence by itself. Read one major. If more than one may reach you, for instance while your filter moves from one to the next, remember the occurrence instead of `ce-id`, and derive ids from it. The id of major n, from 2 on, is derived from four parts again: `mesh.major.1`, the 16 bytes of the occurrence, nothing, and n as 2 bytes big-endian.";

/// The AsyncAPI document of these services.
///
/// `schemas` has the newest schema of each published major version, as in `schemas/` of a contracts folder. A consumed
/// event without a schema there, such as another project's, gets a channel and a message without a payload.
pub fn document<'a>(
    title: &str,
    schemas: impl IntoIterator<Item = (EventType, &'a Value)>,
    services: &[ServiceEntry],
) -> Value {
    let (mut messages, mut operations) = (Map::new(), Map::new());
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
    for (member, keyword) in [("title", "title"), ("summary", "description"), ("x-dataschema", "$id")] {
        if let Some(value) = schema.get(keyword) {
            message[member] = value.clone();
        }
    }
    let mut schema = schema.clone();
    if let Value::Object(members) = &mut schema {
        // The document says the dialect, and an id of its own would change what references resolve against.
        members.remove("$schema");
        members.remove("$id");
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
        "summary": format!("Subscriber {} of {service}. May say: {emits}.", reaction.subscriber),
        "x-jetstream": { "stream": "EVT", "durable": service, "filter": format!("evt.{name}.*") },
    });
    (format!("{service}.{}.v{major}", reaction.subscriber), operation)
}

fn reference(section: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/{section}/{name}") })
}
