//! The events of all interleavings of one flow, by number. No I/O.
//!
//! An event's id derives from its cause. So what follows a join has other ids in each interleaving, although it says the same, and
//! no two interleavings would meet again. Here the n-th event of one type and key has the same id in all of them.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Index;

use capture::{Flow, StoredEvent};
use envelope::{RawMessage, headers, ids};
use uuid::Uuid;

/// The headers that differ between two runs of one step, or by the length of the way to it.
const INCIDENTAL: [&str; 6] = [
    headers::CE_TIME,
    headers::CE_TRACEPARENT,
    headers::CE_TRACESTATE,
    headers::TRACEPARENT,
    headers::TRACESTATE,
    headers::MESH_HOPS,
];

/// A type and a key.
type Series = (String, String);

/// Which ids the events get.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Ids {
    /// One for the n-th event of a type and key.
    #[default]
    Shared,
    /// Those that the services derive, as in production and in a replay.
    Derived,
}

#[derive(Default)]
pub(crate) struct Events {
    /// Each with the number of the first event that differs from it only in its cause and its sequence number.
    all: Vec<(StoredEvent, usize)>,
    by_content: HashMap<Vec<u8>, usize>,
    by_gist: HashMap<(Uuid, Vec<u8>), usize>,
    ids: Ids,
    shared: HashMap<(Series, usize), Uuid>,
    taken: HashSet<Uuid>,
}

impl Events {
    /// The captured events keep their ids, from which those in later requests derive. `fixed` are the occurrences of the inputs.
    pub(crate) fn new(captured: &Flow, fixed: &HashSet<Uuid>, ids: Ids) -> Self {
        let mut events =
            Self { ids, taken: captured.events.iter().map(StoredEvent::occurrence).collect(), ..Self::default() };
        let mut counts = HashMap::<Series, usize>::new();
        for event in first_versions(&captured.events) {
            let count = counts.entry(series(event)).or_default();
            if !fixed.contains(&event.occurrence()) {
                events.shared.insert((series(event), *count), event.occurrence());
            }
            *count += 1;
        }
        events
    }

    /// The number of an event, which is the same for equal events.
    pub(crate) fn add(&mut self, event: StoredEvent) -> usize {
        let headers = event.raw().headers.iter().filter(|(name, _)| !INCIDENTAL.contains(&name.as_str()));
        let headers: String = headers.flat_map(|(name, value)| [name, ":", value, "\n"]).collect();
        *self.by_content.entry([headers.as_bytes(), &event.raw().body].concat()).or_insert_with(|| {
            let gist = (event.id(), [event.raw().subject.as_bytes(), &event.raw().body].concat());
            let gist = *self.by_gist.entry(gist).or_insert(self.all.len());
            self.all.push((event, gist));
            self.all.len() - 1
        })
    }

    /// Adds the events of a step, with their shared ids. `earlier` are the events that its service has published.
    pub(crate) fn add_shared(
        &mut self,
        events: &[StoredEvent],
        earlier: &BTreeSet<usize>,
    ) -> anyhow::Result<Vec<usize>> {
        let mut seen = Vec::from_iter(earlier.iter().map(|event| series(&self[*event])));
        let mut numbers = Vec::new();
        for versions in events.chunk_by(|one, next| one.occurrence() == next.occurrence()) {
            let series = series(&versions[0]);
            let derived = versions[0].occurrence();
            let name = (series.clone(), seen.iter().filter(|it| **it == series).count());
            let id = match self.shared.get(&name) {
                _ if self.ids == Ids::Derived => derived,
                Some(id) => *id,
                None if self.taken.insert(derived) => derived,
                None => ids::derive_named(derived, "explore", &format!("{name:?}")),
            };
            self.shared.insert(name, id);
            for event in versions {
                numbers.push(self.add(with_occurrence(event, id)?));
            }
            seen.push(series);
        }
        Ok(numbers)
    }

    /// The number that stands for an event once it is consumed, when its cause and its sequence number no longer matter.
    pub(crate) fn gist(&self, event: usize) -> usize {
        self.all[event].1
    }
}

impl Index<usize> for Events {
    type Output = StoredEvent;

    fn index(&self, event: usize) -> &StoredEvent {
        &self.all[event].0
    }
}

fn series(event: &StoredEvent) -> Series {
    (event.metadata().event_type.to_string(), event.metadata().key.clone())
}

/// One of each event's dual-published versions.
pub(crate) fn first_versions(events: &[StoredEvent]) -> impl Iterator<Item = &StoredEvent> {
    events.chunk_by(|one, next| one.occurrence() == next.occurrence()).filter_map(<[_]>::first)
}

/// An event's name for people, such as `OrderCreated`.
pub(crate) fn name_of(event: &StoredEvent) -> String {
    flows::display_name(&event.metadata().event_type.qualified_name())
}

fn with_occurrence(event: &StoredEvent, occurrence: Uuid) -> anyhow::Result<StoredEvent> {
    if event.occurrence() == occurrence {
        return Ok(event.clone());
    }
    let mut raw: RawMessage = event.raw().clone();
    for (name, value) in &mut raw.headers {
        match name.as_str() {
            headers::CE_ID => *value = ids::of_major(occurrence, event.metadata().event_type.major).to_string(),
            headers::CE_OCCURRENCEID => *value = occurrence.to_string(),
            _ => {}
        }
    }
    Ok(StoredEvent::new(raw, event.sequence(), event.stored_at())?)
}

/// An event of the type `<domain>.<event>`, for tests.
#[cfg(test)]
pub(crate) fn sample(id: u128, name: &str, key: &str, body: &str) -> StoredEvent {
    let event_type: envelope::EventType = format!("{name}.v1").parse().unwrap();
    let id = Uuid::from_u128(id << 96 | 1).to_string();
    let now = cli_base::clock::now();
    let headers = [
        (headers::CE_SPECVERSION, "1.0"),
        (headers::CE_ID, &id),
        (headers::MESH_ID_FINAL, "true"),
        (headers::CE_SOURCE, &format!("urn:mesh:{}", event_type.domain)),
        (headers::CE_TYPE, &event_type.to_string()),
        (headers::CE_TIME, &now.to_string()),
        (headers::CE_SUBJECT, key),
        (headers::CE_PARTITIONKEY, key),
    ];
    let subject = envelope::Subject::new(&event_type, key).unwrap().as_str().to_owned();
    let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    StoredEvent::new(RawMessage { subject, headers, body: body.into() }, 1, now).unwrap()
}
