//! Counts the effects of a flow and their undos, by key. No I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use contracts::OutcomeKind;
use contracts::catalogue::Reaction;
use flows::display_name;
use project::catalogue::Catalogue;
use replay::{Flow, StoredEvent};
use uuid::Uuid;

use crate::events::first_versions;
use crate::roles::EventRoles;
use crate::run::Named;
use crate::settings::FILE;

/// Two events with a key field of such a name need not be about the same thing.
const ANY_KEY: [&str; 2] = ["id", "key"];

/// The declarations of effects. Events are named `<domain>.<event>`.
#[derive(Default)]
pub(crate) struct Effects {
    /// Each effect with its undo.
    undos: BTreeMap<String, Option<String>>,
    /// The field that is each event's key.
    key_fields: BTreeMap<String, String>,
    repeatable: BTreeSet<String>,
    /// The events that a subscriber publishes which schedules the next round of its cycle.
    recurring: BTreeSet<String>,
    /// The events that a reaction to each event may publish.
    reactions: BTreeMap<String, BTreeSet<String>>,
}

/// How often an event occurs, by key.
type Counts<'a> = BTreeMap<&'a str, usize>;

/// For each occurrence, the number of the pass through a flow in which it lies.
pub(crate) type Passes = HashMap<Uuid, usize>;

impl Effects {
    pub(crate) fn new(
        catalogue: &Catalogue,
        key_fields: BTreeMap<String, String>,
        repeatable: BTreeSet<String>,
    ) -> Self {
        let mut effects = Self { key_fields, repeatable, ..Self::default() };
        for entry in &catalogue.services {
            let declared = entry.facts.iter().filter(|event| event.outcome.contains(&OutcomeKind::Effect));
            effects.undos.extend(declared.map(|it| (it.event_type.qualified_name(), it.undone_by.clone())));
            for Reaction { on, emits, at_most_per_key, .. } in &entry.reactions {
                effects.reactions.entry(on.clone()).or_default().extend(emits.iter().cloned());
                if *at_most_per_key == Some(Reaction::RECURRING) {
                    effects.recurring.extend(emits.iter().cloned());
                }
            }
        }
        effects
    }

    pub(crate) fn is_effect(&self, event: &str) -> bool {
        self.undos.contains_key(event)
    }

    /// The effects and undos that occur too often, which no later step can make up for.
    pub(crate) fn in_excess(&self, captured: &Flow, flow: &Flow, passes: &Passes) -> Vec<String> {
        let mut by_round = BTreeMap::<_, usize>::new();
        for event in first_versions(&flow.events) {
            let name = event.metadata().event_type.qualified_name();
            if self.is_effect(&name) && !self.repeatable.contains(&name) {
                let round = (passes.get(&event.occurrence()), self.round(flow, event));
                *by_round.entry((name, &event.metadata().key, round)).or_default() += 1;
            }
        }
        let twice = by_round.into_iter().filter(|(_, count)| *count > 1);
        let mut problems = Vec::from_iter(twice.map(|((name, key, _), count)| repeated(&name, key, count)));
        for undo in BTreeSet::from_iter(self.undos.values().flatten()) {
            let effects =
                self.undos.iter().filter(|(_, it)| it.as_ref() == Some(undo)).map(|(effect, _)| effect.as_str());
            let effects = Vec::from_iter(effects);
            let (done, undone) = (counts(flow, &effects), counts(flow, &[undo]));
            let is_by_key = self.share_keys((&effects, &done), (undo, &undone));
            let (total, all_effects) = (undone.values().sum::<usize>(), done.values().sum::<usize>());
            // An undo with an id of its own has a new key each time, so only the sum shows that it repeats.
            if !is_by_key && undone.len() > 1 && (1..total).contains(&all_effects) && !self.repeatable.contains(undo) {
                problems.push(format!(
                    "{} occurs {total} times, and undoes only {all_effects}; if it may, list {undo} under `repeatable` in {FILE}",
                    display_name(undo)
                ));
            }
            for (key, count) in undone {
                let allowed = done.get(key).copied().unwrap_or(if is_by_key { 0 } else { done.values().sum() });
                if allowed == 0 && self.belong_to(captured, &effects) {
                    let effects = Vec::from_iter(effects.iter().map(|it| display_name(it))).join(" or ");
                    problems.push(format!("{} occurs without {effects} for the key {key}", display_name(undo)));
                } else if count > allowed.max(1) && !self.repeatable.contains(undo) {
                    problems.push(repeated(undo, key, count));
                }
            }
        }
        problems
    }

    /// The keys of an effect that have no undo. Empty if the two have different kinds of keys.
    pub(crate) fn keys_not_undone<'a>(&self, flow: &'a Flow, effect: &str, undo: &str) -> Vec<&'a str> {
        let (done, undone) = (counts(flow, &[effect]), counts(flow, &[undo]));
        let is_by_key = self.share_keys((&[effect], &done), (undo, &undone));
        done.into_keys().filter(|key| is_by_key && !undone.contains_key(key)).collect()
    }

    /// Whether an undo has the key of its effect. One may also undo all parts at once, or have an id of its own.
    fn share_keys(&self, (effects, done): (&[&str], &Counts<'_>), (undo, undone): (&str, &Counts<'_>)) -> bool {
        let field = self.key_fields.get(undo);
        let has_same_field = field.is_some() && effects.iter().all(|effect| self.key_fields.get(*effect) == field);
        let is_telling = field.is_some_and(|field| !ANY_KEY.contains(&field.as_str()));
        has_same_field && (is_telling || undone.keys().any(|key| done.contains_key(key)))
    }

    /// Whether the flow could have had one of these effects itself. If not, as with a return, it undoes that of an earlier flow.
    fn belong_to(&self, captured: &Flow, effects: &[&str]) -> bool {
        let mut reached = Vec::from_iter(captured.events.iter().map(|it| it.metadata().event_type.qualified_name()));
        let mut next = 0;
        while let Some(event) = reached.get(next) {
            let new = self.reactions.get(event).into_iter().flatten().filter(|it| !reached.contains(it));
            reached.extend(Vec::from_iter(new.cloned()));
            next += 1;
        }
        captured.orphans().next().is_none() && effects.iter().all(|effect| reached.iter().any(|it| it == effect))
    }

    /// The scheduled event that began the round of a recurring flow in which an event lies.
    fn round(&self, flow: &Flow, event: &StoredEvent) -> Option<Uuid> {
        let mut causes = std::iter::successors(Some(event), |event| flow.cause_of(event)).take(flow.events.len());
        let recurs = |it: &StoredEvent| self.recurring.contains(&it.metadata().event_type.qualified_name());
        causes.find(|it| it.is_scheduled() && recurs(it)).map(StoredEvent::occurrence)
    }
}

/// The events that ask for an undo, and were published twice with the same key and body. A handler that finds nothing to undo the
/// second time publishes nothing, so the undo itself does not repeat.
pub(crate) fn asked_twice(flow: &Flow, roles: &EventRoles) -> Vec<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for event in first_versions(&flow.events) {
        *counts.entry((Named::of(event), &event.raw().body)).or_default() += 1;
    }
    let problem = |((event, _), count): ((Named, _), usize)| {
        let undo = roles.effects.values().flatten().find(|undo| roles.is_answered_by(&event.name, undo))?;
        let (request, undo) = (event.shown(), display_name(undo));
        (count > 1)
            .then(|| format!("{request} occurs {count} times for the key {}, and so asks again for {undo}", event.key))
    };
    counts.into_iter().filter_map(problem).collect()
}

fn repeated(name: &str, key: &str, count: usize) -> String {
    let event = display_name(name);
    format!("{event} occurs {count} times for the key {key}; if it may, list {name} under `repeatable` in {FILE}")
}

fn counts<'a>(flow: &'a Flow, names: &[&str]) -> Counts<'a> {
    let mut counts = Counts::new();
    for metadata in first_versions(&flow.events).map(StoredEvent::metadata) {
        if names.contains(&metadata.event_type.qualified_name().as_str()) {
            *counts.entry(&metadata.key).or_default() += 1;
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::sample;

    /// Judges a flow such as `+a -a`, in which `a` is reserved and then released. `undo_key` is the key field of the release.
    fn problems(flow: &str, undo_key: &str, repeatable: &[&str]) -> Vec<String> {
        let effects = Effects {
            undos: [("stock.reserved".into(), Some("stock.released".into()))].into(),
            key_fields: [("stock.reserved".into(), "part_id".into()), ("stock.released".into(), undo_key.into())]
                .into(),
            repeatable: repeatable.iter().map(ToString::to_string).collect(),
            ..Effects::default()
        };
        let name = |word: &str| if word.starts_with('+') { "stock.reserved" } else { "stock.released" };
        let events =
            |flow: &str| flow.split(' ').zip(1..).map(|(it, id)| sample(id, name(it), &it[1..], "{}")).collect();
        let [captured, flow] = ["+a", flow].map(|flow| Flow { events: events(flow), ..Flow::default() });
        let problems = effects.in_excess(&captured, &flow, &Passes::new());
        problems.iter().map(|problem| problem.split(';').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn effects_and_undos_are_counted_by_key() {
        let none: [&str; 0] = [];
        assert_eq!(problems("+a +b -b -a", "part_id", &[]), none);
        assert_eq!(problems("+a +a +b", "part_id", &[]), ["Reserved occurs 2 times for the key a"]);
        assert_eq!(problems("+a +b -a -a", "part_id", &[]), ["Released occurs 2 times for the key a"]);
        assert_eq!(problems("+a -b", "part_id", &[]), ["Released occurs without Reserved for the key b"]);
        assert_eq!(problems("+a +a -a -a", "part_id", &["stock.reserved"]), none);
        assert_eq!(problems("+a -a -a", "part_id", &["stock.released"]), none);
        // An undo with a key of its own needs some effect.
        assert_eq!(problems("+a +b -order", "order_id", &[]), none);
        assert_eq!(problems("-order", "order_id", &[]), ["Released occurs without Reserved for the key order"]);
        assert_eq!(problems("+a -x -y", "release_id", &[]), ["Released occurs 2 times, and undoes only 1"]);
    }
}
