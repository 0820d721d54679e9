//! Builds the events of linked flows for tests, from stories with one event a line.

use capture::StoredEvent;
use envelope::{EventType, Metadata, RawMessage, Subject, headers, ids};
use project::catalogue::Catalogue;
use sagamesh_contracts::Roles;
use serde_json::json;
use uuid::Uuid;

/// The names of the events of the service `shop` with their roles, and its subscribers with the events that they publish.
pub fn catalogue(
    events: &[(&str, &[&str])],
    reactions: &[(&str, &[&str])],
    requested: &[&str],
) -> anyhow::Result<Catalogue> {
    let qualified = |names: &[&str]| Vec::from_iter(names.iter().map(|name| full_name(name)));
    let event = |(name, roles): &(&str, &[&str])| {
        let undone_by = roles.contains(&"effect").then_some("shop.released");
        json!({ "type": full_name(name) + ".v1", "revision": 1, "outcome": roles, "undone_by": undone_by })
    };
    let reaction = |(on, emits): &(&str, &[&str])| {
        let emits = qualified(emits);
        json!({ "subscriber": "work", "on": full_name(on), "majors": [1], "emits": emits })
    };
    let service = json!({
        "service": "shop",
        "facts": Vec::from_iter(events.iter().map(event)),
        "reactions": Vec::from_iter(reactions.iter().map(reaction)),
        "actions": [{ "name": "request", "emits": qualified(requested) }],
    });
    Ok(Catalogue { services: vec![serde_json::from_value(service)?], flows: Vec::new() })
}

/// The roles of the events at which a flow rests, and of those that may follow its end.
pub fn roles(rests: &[&str], after_end: &[&str]) -> Roles {
    let mut roles = Roles::default();
    roles.rests.extend(rests.iter().map(|name| full_name(name)));
    roles.after_end.extend(after_end.iter().map(|name| full_name(name)));
    roles
}

fn full_name(name: &str) -> String {
    format!("shop.{name}")
}

/// A line is `NAME KEY HEADER CAUSE`. `HEADER` is the key of the flow that the event names, as `b<a` after `start_flow`. `CAUSE` is
/// the number of a line, from 1, or 0 for a request.
pub fn events(story: &str) -> anyhow::Result<Vec<StoredEvent>> {
    story.split(", ").zip(1..).map(|(line, number)| event(line, number)).collect()
}

fn event(line: &str, number: u64) -> anyhow::Result<StoredEvent> {
    let [name, key, header, cause] = Vec::from_iter(line.split(' '))[..] else {
        anyhow::bail!("{line:?} does not have four words");
    };
    let cause = Some(Uuid::from_u128(cause.parse()?)).filter(|cause| !cause.is_nil());
    let event_type: EventType = format!("shop.{name}.v1").parse()?;
    let subject = Subject::new(&event_type, key)?.as_str().to_owned();
    let mut flows = header.split('<').map(ids::flow);
    let metadata = Metadata {
        id: Uuid::from_u128(number.into()),
        source: "urn:mesh:shop".to_owned(),
        emitter: format!("shop/{}@0", if cause.is_some() { "work" } else { "request" }),
        event_type,
        time: cli_base::clock::now(),
        key: key.to_owned(),
        revision: 1,
        correlation_id: flows.next().unwrap_or_default(),
        causation_id: cause,
        sequence: 0,
        hops: 0,
        trace: None,
        occurrence_id: None,
        extensions: flows.map(|starter| (headers::CE_STARTEDBY.to_owned(), starter.to_string())).collect(),
    };
    let raw = RawMessage { subject, headers: metadata.to_headers()?, body: b"{}".to_vec() };
    Ok(StoredEvent::new(raw, number, metadata.time)?)
}
