//! Checks the project's rules that one event comes before another. No I/O.
//!
//! The search does not vary the order of steps in different services, because no service can tell it. So the position of two events in
//! one path proves nothing. A rule holds only if the later event *depends* on the earlier one, through a chain of deliveries and of
//! steps within one service. Each state therefore records which of the earlier events every service and every event depends on.

use std::collections::{BTreeMap, BTreeSet};

use capture::StoredEvent;
use flows::graph::Reactions;
use uuid::Uuid;

use crate::run::Named;

/// The occurrences that have certainly been published, of the events that some rule puts first.
type Known = BTreeSet<Uuid>;

/// Empty as long as no such event has been published, so that a project without rules pays nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Dependencies {
    of_services: BTreeMap<usize, Known>,
    of_events: BTreeMap<Uuid, Known>,
}

/// A pair of events that can come the wrong way round.
pub(crate) struct Violation {
    /// The occurrence of the event that must come later.
    pub(crate) too_early: Uuid,
    pub(crate) problem: String,
}

impl Dependencies {
    /// Records a step of a service, which has published some events because of the occurrences in `causes`.
    pub(crate) fn add_step(&mut self, rules: &Reactions, service: usize, causes: &[Uuid], published: &[&StoredEvent]) {
        let mut known = self.of_services.remove(&service).unwrap_or_default();
        known.extend(causes.iter().filter_map(|cause| self.of_events.get(cause)).flatten());
        for event in published {
            if rules.contains_key(&event.metadata().event_type.qualified_name()) {
                known.insert(event.occurrence());
            }
            if !known.is_empty() {
                self.of_events.insert(event.occurrence(), known.clone());
            }
        }
        if !known.is_empty() {
            self.of_services.insert(service, known);
        }
    }

    /// The first broken rule among the events of a whole interleaving.
    ///
    /// If a key has both events, they are compared within that key. Where they occur several times, as in the rounds of a recurring
    /// flow, the n-th of one comes before the n-th of the other. An event whose counterpart never comes breaks no rule.
    pub(crate) fn violation(&self, rules: &Reactions, events: &[&StoredEvent]) -> Option<Violation> {
        let occurrences = |name: &str, key: Option<&str>| {
            let matches = |event: Named| event.name == name && key.is_none_or(|key| event.key == key);
            Vec::from_iter(events.iter().copied().filter(|event| matches(Named::of(event))))
        };
        for (first, later) in rules.iter().flat_map(|(first, all)| all.iter().map(move |later| (first, later))) {
            for event in occurrences(later, None) {
                let key = Some(event.metadata().key.as_str());
                let mut required = occurrences(first, key);
                if required.is_empty() {
                    let has_own_partner = |it: &&StoredEvent| !occurrences(later, Some(&it.metadata().key)).is_empty();
                    required = occurrences(first, None).into_iter().filter(|it| !has_own_partner(it)).collect();
                } else if let [earlier_rounds @ .., _last] = &occurrences(later, key)[..]
                    && let Some(round) = earlier_rounds.iter().position(|it| it.occurrence() == event.occurrence())
                {
                    required.truncate(round + 1);
                }
                let known = self.of_events.get(&event.occurrence());
                if required.iter().any(|it| known.is_none_or(|known| !known.contains(&it.occurrence()))) {
                    let first = flows::display_name(first);
                    let later = flows::display_name(later);
                    let problem = format!("{later} comes before {first}, and explore.json puts {first} first");
                    return Some(Violation { too_early: event.occurrence(), problem });
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::sample;

    /// Each step is its service, the number of the step that it consumes or 0, and the event that it publishes as `NAME@KEY`.
    fn holds(steps: &[(usize, usize, &str)]) -> bool {
        let rules = Reactions::from([("s.first".to_owned(), ["s.later".to_owned()].into())]);
        let mut dependencies = Dependencies::default();
        let mut events = Vec::<StoredEvent>::new();
        for (&(service, cause, event), id) in steps.iter().zip(1..) {
            let (name, key) = event.split_once('@').unwrap();
            let event = sample(id, &format!("s.{name}"), key, "{}");
            let causes = Vec::from_iter(cause.checked_sub(1).map(|index| events[index].occurrence()));
            dependencies.add_step(&rules, service, &causes, &[&event]);
            events.push(event);
        }
        dependencies.violation(&rules, &Vec::from_iter(&events)).is_none()
    }

    #[test]
    fn a_rule_holds_only_if_the_later_event_depends_on_the_first() {
        assert!(holds(&[(0, 0, "first@a"), (0, 0, "later@a")]));
        assert!(holds(&[(0, 0, "first@a"), (1, 1, "other@a"), (2, 2, "later@a")]));
        assert!(!holds(&[(0, 0, "later@a"), (0, 0, "first@a")]));
        // These two come in the right order, but only by chance.
        assert!(!holds(&[(0, 0, "other@a"), (1, 1, "first@a"), (2, 1, "later@a")]));
    }

    #[test]
    fn events_are_paired_by_key_and_by_round() {
        assert!(holds(&[(0, 0, "later@a")]));
        assert!(holds(&[(0, 0, "first@a"), (0, 0, "later@a"), (0, 0, "first@b"), (0, 0, "later@b")]));
        assert!(holds(&[(0, 0, "first@a"), (0, 0, "later@a"), (0, 0, "first@a"), (0, 0, "later@a")]));
        // An event of the whole flow follows those of all its parts.
        assert!(!holds(&[(0, 0, "first@part1"), (0, 0, "later@whole"), (0, 0, "first@part2")]));
        assert!(!holds(&[(0, 0, "first@a"), (0, 0, "later@a"), (0, 0, "first@a")]));
    }
}
