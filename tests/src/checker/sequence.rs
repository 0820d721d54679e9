//! Checks per-key order: in the stream, a service's versions of a key are 1, 2, 3 without a gap, and the major versions of a
//! dual-published event have consecutive key versions.

use std::collections::BTreeMap;

use super::stream::Events;
use super::{Check, Evidence, Stored};

pub(super) fn check(evidence: &Evidence, events: &Events<'_>) -> Check {
    let mut check = Check::new("sequence");
    let mut versions: BTreeMap<(&str, &str), Vec<Option<i64>>> = BTreeMap::new();
    for event in &events.first {
        versions.entry((event.service(), event.key())).or_default().push(event.key_version());
    }
    for ((service, key), seen) in &versions {
        check.item();
        check.ensure((1..).map(Some).zip(seen).all(|(expected, version)| expected == *version), || {
            format!("in the stream the events of {service} about {key} have the versions {seen:?}")
        });
        let last = evidence.mesh.get(*service).and_then(|tables| tables.versions.get(*key)).copied();
        check.ensure(last == i64::try_from(seen.len()).ok(), || {
            format!("{service} has assigned {last:?} versions of {key}, the stream has {}", seen.len())
        });
    }
    for (service, tables) in &evidence.mesh {
        for key in tables.versions.keys().filter(|key| !versions.contains_key(&(service.as_str(), key.as_str()))) {
            check.violated(format!("{service} has assigned versions of {key}, but the stream has none"));
        }
    }
    check_dual_published(&mut check, events);
    check
}

/// Checks dual-published events. The major versions of one occurrence come oldest first, with consecutive key versions and the
/// same origin headers, and the oldest has the occurrence's id.
fn check_dual_published(check: &mut Check, events: &Events<'_>) {
    let mut published: BTreeMap<&str, Vec<&Stored>> = BTreeMap::new();
    for event in &events.first {
        if let Some(occurrence) = event.header("ce-occurrenceid") {
            published.entry(occurrence).or_default().push(event);
        }
    }
    for (occurrence, published) in published {
        let kinds: Vec<&str> = published.iter().map(|event| event.kind()).collect();
        check.ensure(published.len() > 1, || {
            format!("{kinds:?} is the only published version of occurrence {occurrence}")
        });
        check.ensure(published[0].header("ce-id") == Some(occurrence), || {
            format!("{occurrence} is first published as {:?}", published[0].header("ce-id"))
        });
        for pair in published.windows(2) {
            let older = parts(pair[0]);
            let newer = parts(pair[1]);
            let follows = newer.major > older.major && newer.version == older.version.map(|version| version + 1);
            check.ensure(follows && newer.origin == older.origin, || {
                format!("{occurrence} is published as {older:?} and then as {newer:?}")
            });
        }
    }
}

#[derive(Debug)]
struct Parts<'a> {
    major: Option<u16>,
    version: Option<i64>,
    /// Name, source, key, flow, cause, depth.
    origin: [Option<&'a str>; 6],
}

fn parts(event: &Stored) -> Parts<'_> {
    let (name, major) = event.kind().rsplit_once(".v").unwrap_or_default();
    let headers = ["ce-source", "ce-partitionkey", "ce-correlationid", "ce-causationid", "mesh-hops"];
    let [source, key, flow, cause, depth] = headers.map(|header| event.header(header));
    let origin = [Some(name), source, key, flow, cause, depth];
    Parts { major: major.parse().ok(), version: event.key_version(), origin }
}
