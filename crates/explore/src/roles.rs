//! Answers questions about a project's events, from their roles and from what its subscribers may publish. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use contracts::catalogue::Reaction;
use contracts::{OutcomeKind, Roles};
use project::catalogue::Catalogue;

/// Events, as `<domain>.<event>`.
pub(crate) type Names = BTreeSet<String>;

/// For an event, those that follow directly from it.
pub(crate) type Reactions = BTreeMap<String, Names>;

#[derive(Debug, Default)]
pub(crate) struct EventRoles {
    pub(crate) entries: Names,
    pub(crate) ends: Names,
    /// Each effect with its undo.
    pub(crate) effects: BTreeMap<String, Option<String>>,
    pub(crate) undos: Names,
    /// Failures and undos.
    pub(crate) setbacks: Names,
    pub(crate) rests: Names,
    pub(crate) after_end: Names,
    /// The events of the subscribers that schedule the next round of their own cycle.
    pub(crate) recurring: Names,
    /// The events of requests and timers.
    requested: Names,
    reactions: Reactions,
}

impl EventRoles {
    pub(crate) fn new(catalogue: &Catalogue, marks: &Roles) -> Self {
        let mut roles = Self { rests: marks.rests.clone(), after_end: marks.after_end.clone(), ..Self::default() };
        for flow in &catalogue.flows {
            roles.entries.insert(flow.entry.clone());
            roles.ends.extend(flow.terminal.iter().cloned());
        }
        for service in &catalogue.services {
            for event in &service.facts {
                let name = event.event_type.qualified_name();
                let if_marked = |role: OutcomeKind| event.outcome.contains(&role).then(|| name.clone());
                roles.entries.extend(if_marked(OutcomeKind::Entry));
                roles.ends.extend(if_marked(OutcomeKind::End));
                roles.effects.extend(if_marked(OutcomeKind::Effect).map(|name| (name, event.undone_by.clone())));
                roles.undos.extend(if_marked(OutcomeKind::Undo).into_iter().chain(event.undone_by.clone()));
                roles.setbacks.extend(if_marked(OutcomeKind::Failure));
            }
            for Reaction { on, emits, at_most_per_key, .. } in &service.reactions {
                roles.reactions.entry(on.clone()).or_default().extend(emits.iter().cloned());
                if *at_most_per_key == Some(Reaction::RECURRING) {
                    roles.recurring.extend(emits.iter().cloned());
                }
            }
            let requests = service.actions.iter().filter(|action| action.name != Roles::OPERATOR);
            roles.requested.extend(requests.flat_map(|action| action.emits.iter().cloned()));
        }
        roles.setbacks.extend(roles.undos.iter().cloned());
        roles
    }

    /// These events, and all that subscribers may publish because of them.
    pub(crate) fn following<'a>(&'a self, events: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
        reachable(&self.reactions, events, |_| true)
    }

    /// Whether a subscriber may answer `event` with `answer`.
    pub(crate) fn is_answered_by(&self, event: &str, answer: &str) -> bool {
        self.reactions.get(event).is_some_and(|answers| answers.contains(answer))
    }

    /// Whether a flow that begins with `entry` can get to an event at which it rests.
    pub(crate) fn may_rest(&self, entry: &str) -> bool {
        self.following([entry]).iter().any(|event| self.rests.contains(*event))
    }

    /// Whether an end is a success. One that an undo leads to is not, even without a mark: it ends a teardown.
    pub(crate) fn is_success(&self, event: &str) -> bool {
        self.ends.contains(event)
            && !self.setbacks.contains(event)
            && !self.undos.iter().any(|undo| self.is_answered_by(undo, event))
    }

    /// Whether a request can still take a flow further than the events that it has `reached`, by publishing or scheduling them.
    pub(crate) fn has_way_ahead(&self, reached: &BTreeSet<&str>) -> bool {
        let has_begun_cycle = reached.iter().any(|event| self.recurring.contains(*event));
        let is_forward = |event: &str| !self.setbacks.contains(event) && !self.entries.contains(event);
        let is_goal = |event: &str| {
            self.is_success(event)
                || self.rests.contains(event)
                || self.effects.contains_key(event)
                || self.recurring.contains(event) && !has_begun_cycle
        };
        let ahead = reachable(&self.reactions, self.requested.iter().map(String::as_str), is_forward);
        ahead.into_iter().any(|event| is_goal(event) && !reached.contains(event))
    }
}

/// The events that can be reached from `start`, through events that `may_pass` accepts.
pub(crate) fn reachable<'a>(
    reactions: &'a Reactions,
    start: impl IntoIterator<Item = &'a str>,
    may_pass: impl Fn(&str) -> bool,
) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut next = Vec::from_iter(start);
    while let Some(event) = next.pop() {
        if may_pass(event) && found.insert(event) {
            next.extend(reactions.get(event).into_iter().flatten().map(String::as_str));
        }
    }
    found
}
