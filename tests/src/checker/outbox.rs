//! Checks that the stream holds every committed event, and no other.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::stream::Events;
use super::{Check, Evidence, MeshTables, SentRow, Stored};

pub(super) fn check(evidence: &Evidence, events: &Events<'_>) -> Check {
    let mut check = Check::new("outbox");
    let mut contents: BTreeMap<Uuid, &Stored> = BTreeMap::new();
    for stored in &events.all {
        let Some(id) = stored.id() else {
            check.violated(format!("message {} has no id", stored.sequence));
            continue;
        };
        let first = contents.entry(id).or_insert(stored);
        check.ensure(first.content() == stored.content(), || {
            format!("event {id} has different contents in messages {} and {}", first.sequence, stored.sequence)
        });
    }
    // Events that the stream lost have been republished with the same content.
    for event in &events.first {
        let now = event.id().and_then(|id| contents.get(&id));
        check.ensure(now.is_some_and(|now| now.content() == event.content()), || {
            format!("event {:?} was in the stream and is now missing or changed", event.id())
        });
    }
    for (service, tables) in &evidence.mesh {
        sent(&mut check, service, tables, &evidence.stream, &contents);
        let own = events.first.iter().filter(|event| event.service() == service.as_str());
        let uncommitted =
            own.filter_map(|event| event.id()).filter(|id| !tables.sent.iter().any(|row| row.event_id == *id));
        for id in uncommitted {
            check.violated(format!("event {id} is in the stream but {service} has not recorded it as sent"));
        }
    }
    check
}

/// Checks that every acknowledged row is in the stream, at the acknowledged sequence, with the committed content.
fn sent(check: &mut Check, service: &str, tables: &MeshTables, stream: &[Stored], contents: &BTreeMap<Uuid, &Stored>) {
    for id in &tables.unsent {
        check.violated(format!("{service} has not sent {id}"));
    }
    let by_sequence: BTreeMap<u64, &Stored> = stream.iter().map(|stored| (stored.sequence, stored)).collect();
    let mut known: BTreeMap<Uuid, &SentRow> = BTreeMap::new();
    for row in &tables.sent {
        check.item();
        let id = row.event_id;
        if known.insert(id, row).is_some() {
            check.violated(format!("{service} has sent two rows with the id {id}"));
        }
        let Some(stored) = contents.get(&id) else {
            check.violated(format!("{} {id} of {service} was acknowledged and is not in the stream", row.event_type));
            continue;
        };
        let committed = (row.event_type.as_str(), row.key.as_str(), row.payload.as_slice());
        check.ensure(stored.content() == committed && stored.key_version() == Some(row.key_version), || {
            format!("the stream holds another content for {id} than {service} committed")
        });
        check.ensure(stored.service() == service, || format!("{id} was sent by {service} as {}", stored.service()));
        let place = u64::try_from(row.stream_sequence).ok().and_then(|place| by_sequence.get(&place));
        check.ensure(place.is_some_and(|stored| stored.id() == Some(id)), || {
            format!("{id} was acknowledged as message {} but that sequence holds another message", row.stream_sequence)
        });
    }
}
