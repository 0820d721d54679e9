//! Finds the parts of a step: the occurrences of its event, each with its `given` if the step has one.

use std::collections::{HashMap, HashSet};

use crate::lineage::{KeyIndex, Lineage, OWN};

/// One occurrence of a step.
#[derive(Clone, Copy)]
pub(crate) struct Part {
    /// The event that it is about.
    pub(crate) event: usize,
    /// When its time began to run, in milliseconds since 1970.
    pub(crate) since_ms: i64,
    /// The earliest event that shows that it was under way.
    pub(super) began: usize,
    pub(super) is_answered: bool,
}

/// The nearest cause of an event, direct or not, that opens the step.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) opener: usize,
    /// Whether the chain passes a place where parts may have been joined: the step's other event, or a return to the service that
    /// started them.
    pub(super) is_gathered: bool,
}

/// The parts, and the origin of every event.
pub(super) fn parts(
    lineage: &Lineage<'_>,
    after: &str,
    given: Option<&str>,
    ends: &[String],
) -> (Vec<Part>, Vec<Option<Origin>>) {
    let mut openers = lineage.named(after);
    let mut partners = given.map(|given| lineage.named(given)).unwrap_or_default();
    if given == Some(after) {
        openers = Vec::from_iter(openers.pop());
        partners.clone_from(&openers);
    }
    // A request that states the same condition again adds no part.
    let mut stated = HashSet::new();
    partners.retain(|at| stated.insert(lineage.keys[*at]) || lineage.causes[*at].is_some());
    // Either event of the step may be the one that each part has.
    let spread = |events: &[usize]| {
        (events.len() > 1, events.iter().map(|at| lineage.path(lineage.keys[*at]).count()).max(), events.len())
    };
    if spread(&partners) > spread(&openers) {
        std::mem::swap(&mut openers, &mut partners);
    }
    let Some(first) = openers.first() else { return Default::default() };
    let origins = origins(lineage, lineage.names[*first], partners.first().map(|at| lineage.names[*at]));
    let pairs = match given {
        Some(_) => pairs(lineage, &openers, &partners, ends),
        None => openers.iter().map(|at| (*at, *at)).collect(),
    };
    let part = |(event, partner): (usize, usize)| {
        let first_of_key = Some(lineage.keys[event]).filter(|key| *key != OWN).map(|key| lineage.first_of(key));
        // A later round of a recurring flow was not under way in the round that scheduled it.
        let earlier = lineage.causes[event].into_iter().chain(first_of_key).filter(|_| origins[event].is_none());
        let since_ms = lineage.events[event].time.unix_millis().max(lineage.events[partner].time.unix_millis());
        Part { event, since_ms, began: earlier.fold(event, usize::min), is_answered: false }
    };
    (pairs.into_iter().map(part).collect(), origins)
}

fn origins(lineage: &Lineage<'_>, opener: &str, partner: Option<&str>) -> Vec<Option<Origin>> {
    let mut origins: Vec<Option<Origin>> = Vec::new();
    for (at, cause) in lineage.causes.iter().enumerate() {
        let origin = cause.and_then(|cause| {
            let own = (lineage.names[cause] == opener).then_some(Origin { opener: cause, is_gathered: false });
            let Origin { opener, is_gathered } = own.or(origins[cause])?;
            let returns = lineage.events[at].service != lineage.events[cause].service
                && [OWN, lineage.keys[opener]].into_iter().any(|key| lineage.is_by_starter_of(at, key));
            Some(Origin { opener, is_gathered: is_gathered || returns || partner == Some(lineage.names[at]) })
        });
        origins.push(origin);
    }
    origins
}

/// The openers for which the step's other event has occurred, each with that event.
fn pairs(lineage: &Lineage<'_>, openers: &[usize], partners: &[usize], ends: &[String]) -> Vec<(usize, usize)> {
    let is_about_all = |at: usize| lineage.is_by_starter(at) || ends.iter().any(|end| end == lineage.names[at]);
    let origins = openers.first().map(|first| origins(lineage, lineage.names[*first], None)).unwrap_or_default();
    // Among parts that share a key, a reply to one of them concerns only that one.
    let mut replies = HashMap::new();
    let mut others = Vec::new();
    for &at in partners {
        let is_reply = |it: &Origin| !it.is_gathered && lineage.keys[it.opener] == lineage.keys[at];
        match origins[at].filter(is_reply).filter(|_| !is_about_all(at)) {
            Some(origin) => _ = replies.entry(origin.opener).or_insert(at),
            None => others.push(at),
        }
    }
    let index = KeyIndex::new(lineage, others);
    let mut taken = vec![0; index.groups.len()];
    let mut partner = |opener: usize| {
        let group = index.nearest(lineage, lineage.keys[opener])?;
        let events = &index.groups[group];
        let is_in_turn =
            events.len() > 1 && lineage.keys[events[0]] == lineage.keys[opener] && !is_about_all(events[0]);
        let turn = taken[group];
        taken[group] += usize::from(is_in_turn);
        events.get(turn).copied()
    };
    openers.iter().filter_map(|at| Some((*at, replies.get(at).copied().or_else(|| partner(*at))?))).collect()
}
