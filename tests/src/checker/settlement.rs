//! Checks that every subscriber settled each of its events exactly once, and that the only dead letters are the expected ones.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::{Check, DeadLetter, Evidence, Expected, MeshTables};

/// The attempt limit of every subscriber in the shop.
const TRIES_MAX: i32 = 10;

pub(super) fn check(evidence: &Evidence, expected: &Expected) -> Check {
    let mut check = Check::new("settlement");
    // A message whose type does not match its subject counts as an event of neither type.
    let named = evidence.stream.iter().filter(|stored| !expected.nameless.contains(&stored.sequence));
    let sound = named.filter(|stored| stored.subject.starts_with(&format!("evt.{}.", stored.kind())));
    // A dual-published event is settled once, under its occurrence id.
    let events: BTreeSet<(Uuid, &str)> =
        sound.filter_map(|stored| Some((stored.occurrence()?, stored.kind()))).collect();
    let mut due: BTreeMap<&str, BTreeSet<(Uuid, &str)>> = BTreeMap::new();
    for reaction in &evidence.reactions {
        let consumed =
            events.iter().filter(|(_, kind)| reaction.event_types.iter().any(|subscribed| subscribed == kind));
        due.entry(&reaction.service).or_default().extend(consumed.map(|(id, _)| (*id, reaction.subscriber.as_str())));
    }
    for (service, tables) in &evidence.mesh {
        settled(&mut check, service, tables, due.remove(service.as_str()).unwrap_or_default());
    }
    for service in due.keys() {
        check.violated(format!("{service} is in the catalogue but was not checked"));
    }
    check_dead_letters(&mut check, evidence, expected);
    check
}

fn settled(check: &mut Check, service: &str, tables: &MeshTables, due: BTreeSet<(Uuid, &str)>) {
    let mut outcomes: BTreeMap<(Uuid, &str), usize> = due.into_iter().map(|delivery| (delivery, 0)).collect();
    let dead = tables.dead.iter().map(|(id, letter)| (*id, letter.subscriber.as_str(), true));
    let settled = tables.settled.iter().map(|(id, subscriber)| (*id, subscriber.as_str(), false));
    for (id, subscriber, is_dead) in settled.chain(dead) {
        match outcomes.get_mut(&(id, subscriber)) {
            Some(count) => *count += 1,
            // An unreadable message has no id of its own; the comparison of dead letters covers it.
            None => {
                check
                    .ensure(is_dead, || format!("{service}/{subscriber} settled {id}, to which it does not subscribe"));
            }
        }
    }
    for ((id, subscriber), count) in outcomes {
        check.item();
        check.ensure(count == 1, || format!("{service}/{subscriber} has {count} outcomes for {id}"));
    }
    let kept: BTreeSet<(Uuid, &str)> = tables.kept.iter().map(|(id, subscriber)| (*id, subscriber.as_str())).collect();
    let dead: BTreeSet<(Uuid, &str)> =
        tables.dead.iter().map(|(id, letter)| (*id, letter.subscriber.as_str())).collect();
    check.ensure(kept == dead, || {
        format!("{service} marks {kept:?} as dead-lettered in its inbox, but its dead letters are {dead:?}")
    });
    for (id, subscriber, failures) in &tables.failures {
        check.ensure(*failures <= TRIES_MAX, || format!("{service}/{subscriber} has failed {failures} times at {id}"));
    }
    for (id, subscriber) in &tables.unsettled {
        check.violated(format!("{service}/{subscriber} still counts attempts for {id}"));
    }
}

fn check_dead_letters(check: &mut Check, evidence: &Evidence, expected: &Expected) {
    let mut found: Vec<&DeadLetter> =
        evidence.mesh.values().flat_map(|tables| tables.dead.iter().map(|(_, letter)| letter)).collect();
    let mut wanted: Vec<&DeadLetter> = expected.dead_letters.iter().collect();
    found.sort();
    wanted.sort();
    check.ensure(found == wanted, || format!("dead letters are {found:?}, expected {wanted:?}"));
}
