//! Counts the effects of a flow and their undos, by key. No I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use capture::{Flow, StoredEvent};
use flows::display_name;
use flows::graph::Graph;
use uuid::Uuid;

use crate::events::first_versions;
use crate::run::Named;
use crate::settings::FILE;

/// The declarations of effects. Events are named `<domain>.<event>`.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) roles: Graph,
    /// The field that is each event's key.
    pub(crate) key_fields: BTreeMap<String, String>,
    /// For an undo, whether it has the key of its effect.
    pub(crate) same_key: BTreeMap<String, bool>,
    pub(crate) repeatable: BTreeSet<String>,
}

/// How often an event occurs, by key.
type Counts<'a> = BTreeMap<&'a str, usize>;

/// For each occurrence, the number of the pass through a flow in which it lies.
pub(crate) type Passes = HashMap<Uuid, usize>;

impl Effects {
    /// The effects and undos that occur too often, which no later step can make up for.
    pub(crate) fn in_excess(&self, captured: &Flow, flow: &Flow, passes: &Passes) -> Vec<String> {
        let mut by_round = BTreeMap::<_, usize>::new();
        for event in first_versions(&flow.events) {
            let name = event.metadata().event_type.qualified_name();
            if self.roles.effects.contains_key(&name) && !self.repeatable.contains(&name) {
                let round = (passes.get(&event.occurrence()), self.round(flow, event));
                *by_round.entry((name, &event.metadata().key, round)).or_default() += 1;
            }
        }
        let twice = by_round.into_iter().filter(|(_, count)| *count > 1);
        let mut problems = Vec::from_iter(twice.map(|((name, key, _), count)| repeated(&name, key, count)));
        for (undo, effects) in self.by_undo() {
            let done = counts(flow, &effects);
            let undone = counts(flow, &[undo]);
            let is_by_key = self.share_keys(&[flow, captured], &effects, undo) == Some(true);
            let total = undone.values().sum::<usize>();
            let all_effects = done.values().sum::<usize>();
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
        let done = counts(flow, &[effect]);
        let undone = counts(flow, &[undo]);
        let is_by_key = self.share_keys(&[flow], &[effect], undo).unwrap_or(undone.is_empty());
        done.into_keys().filter(|key| is_by_key && !undone.contains_key(key)).collect()
    }

    /// The undos that have the key of none of their effects, where nothing tells whether they should.
    pub(crate) fn unpaired(&self, captured: &Flow, flow: &Flow) -> Vec<String> {
        let mut undos = self.by_undo();
        undos.retain(|undo, effects| {
            let both_occur = !counts(flow, &[undo]).is_empty() && !counts(flow, effects).is_empty();
            both_occur && self.share_keys(&[flow, captured], effects, undo).is_none()
        });
        undos.into_keys().map(str::to_owned).collect()
    }

    /// For each undo, the effects that it undoes.
    fn by_undo(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut undos = BTreeMap::<&str, Vec<&str>>::new();
        for (effect, undo) in &self.roles.effects {
            if let Some(undo) = undo {
                undos.entry(undo).or_default().push(effect);
            }
        }
        undos
    }

    /// Whether an undo has the key of its effect. One may also undo all parts at once, or have an id of its own, even in a field of the
    /// same name. None if neither a declaration nor one of these runs tells.
    fn share_keys(&self, runs: &[&Flow], effects: &[&str], undo: &str) -> Option<bool> {
        if let Some(declared) = self.same_key.get(undo) {
            return Some(*declared);
        }
        let field = self.key_fields.get(undo);
        if field.is_none() || effects.iter().any(|effect| self.key_fields.get(*effect) != field) {
            return Some(false);
        }
        runs.iter().any(|flow| have_like_keys(flow, effects, undo)).then_some(true)
    }

    /// Whether the flow could have had one of these effects itself. If not, as with a return, it undoes that of an earlier flow.
    fn belong_to(&self, captured: &Flow, effects: &[&str]) -> bool {
        let events = sandbox::teams::events_of(captured);
        let possible = self.roles.following(events.iter().map(String::as_str));
        captured.orphans().next().is_none() && effects.iter().all(|effect| possible.contains(effect))
    }

    /// The scheduled event that began the round of a recurring flow in which an event lies.
    fn round(&self, flow: &Flow, event: &StoredEvent) -> Option<Uuid> {
        let mut causes = std::iter::successors(Some(event), |event| flow.cause_of(event)).take(flow.events.len());
        let recurs = |it: &StoredEvent| self.roles.recurring.contains(&it.metadata().event_type.qualified_name());
        causes.find(|it| it.is_scheduled() && recurs(it)).map(StoredEvent::occurrence)
    }
}

/// The events that ask for an undo, and were published twice with the same key and body. A handler that finds nothing to undo the
/// second time publishes nothing, so the undo itself does not repeat.
pub(crate) fn asked_twice(flow: &Flow, roles: &Graph) -> Vec<String> {
    let mut counts = BTreeMap::<_, usize>::new();
    for event in first_versions(&flow.events) {
        *counts.entry((Named::of(event), &event.raw().body)).or_default() += 1;
    }
    let problem = |((event, _), count): ((Named, _), usize)| {
        let undo = roles.effects.values().flatten().find(|undo| roles.is_answered_by(&event.name, undo))?;
        let request = event.shown();
        let undo = display_name(undo);
        (count > 1)
            .then(|| format!("{request} occurs {count} times for the key {}, and so asks again for {undo}", event.key))
    };
    counts.into_iter().filter_map(problem).collect()
}

/// Whether one type of event occurs with the key of an effect and with that of the undo, so that both keys name the same kind of thing.
fn have_like_keys(flow: &Flow, effects: &[&str], undo: &str) -> bool {
    let types_about = |names: &[&str]| {
        let keys = counts(flow, names);
        let events = flow.events.iter().map(StoredEvent::metadata).filter(|it| keys.contains_key(it.key.as_str()));
        BTreeSet::from_iter(events.map(|it| it.event_type.qualified_name()))
    };
    !types_about(effects).is_disjoint(&types_about(&[undo]))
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

    /// Judges a flow such as `+a -a`, in which `a` is reserved and then released. `?a` asks for it.
    /// `undo_key` is the key field of the release. An unpaired undo is listed by its name.
    fn problems(flow: &str, undo_key: &str, repeatable: &[&str]) -> Vec<String> {
        let mut effects = Effects {
            key_fields: [("stock.reserved".into(), "part_id".into()), ("stock.released".into(), undo_key.into())]
                .into(),
            repeatable: repeatable.iter().map(ToString::to_string).collect(),
            ..Effects::default()
        };
        effects.roles.effects.insert("stock.reserved".into(), Some("stock.released".into()));
        let name = |word: &str| match &word[..1] {
            "?" => "stock.asked",
            "+" => "stock.reserved",
            _ => "stock.released",
        };
        let events =
            |flow: &str| flow.split(' ').zip(1..).map(|(it, id)| sample(id, name(it), &it[1..], "{}")).collect();
        let [captured, flow] = ["+a", flow].map(|flow| Flow { events: events(flow), ..Flow::default() });
        let problems =
            [effects.in_excess(&captured, &flow, &Passes::new()), effects.unpaired(&captured, &flow)].concat();
        problems.iter().map(|problem| problem.split(';').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn effects_and_undos_are_counted_by_key() {
        let none: [&str; 0] = [];
        assert_eq!(problems("+a +b -b -a", "part_id", &[]), none);
        assert_eq!(problems("+a +a +b", "part_id", &[]), ["Reserved occurs 2 times for the key a"]);
        assert_eq!(problems("+a +b -a -a", "part_id", &[]), ["Released occurs 2 times for the key a"]);
        assert_eq!(problems("+a -b", "part_id", &[]), ["stock.released"]);
        assert_eq!(problems("?a ?b +a -b", "part_id", &[]), ["Released occurs without Reserved for the key b"]);
        assert_eq!(problems("+a +a -a -a", "part_id", &["stock.reserved"]), none);
        assert_eq!(problems("+a -a -a", "part_id", &["stock.released"]), none);
        // An undo with a key of its own needs some effect.
        assert_eq!(problems("+a +b -order", "order_id", &[]), none);
        assert_eq!(problems("-order", "order_id", &[]), ["Released occurs without Reserved for the key order"]);
        assert_eq!(problems("+a -x -y", "release_id", &[]), ["Released occurs 2 times, and undoes only 1"]);
    }
}
