//! Compares two builds of a service, and finds the edits that would lose or repeat work. Does no I/O.
//!
//! Every declared subscriber gets every event, whichever build receives it. That makes an addition and a removal safe. It also
//! means that work which moves to a new name is done under both names.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Stands for the event of a cron schedule. Its times are not recorded, because they may change under one name.
pub(super) const CRON: &str = "cron";

/// The declaration behind a stored name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Handler {
    /// Its event, `<domain>.<event>`, or the route of an operation, or [`CRON`].
    pub(super) on: String,
    /// The saga whose step it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) saga: Option<String>,
    /// The field that selects a step's state, unless that is the event's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    /// The only part of its work that its declaration shows.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) publishes: BTreeSet<String>,
}

/// By name.
pub(super) type Handlers = BTreeMap<String, Handler>;

impl Handler {
    pub(super) fn is_operation(&self) -> bool {
        self.on.contains('/')
    }

    pub(super) fn is_cron(&self) -> bool {
        self.on == CRON
    }

    pub(super) fn is_subscriber(&self) -> bool {
        !self.is_operation() && !self.is_cron()
    }
}

/// An unsafe edit of the locked handler or saga `name`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Edit<'a> {
    pub(super) name: &'a str,
    pub(super) kind: EditKind<'a>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EditKind<'a> {
    /// It is gone, and the handlers `to` are new on its event or route.
    Renamed {
        to: Vec<&'a str>,
        on: &'a str,
        role: Role,
    },
    SagaRenamed {
        to: &'a str,
    },
    /// Its event is one of its own service, whose handlers now publish `to` in its place.
    EventRenamed {
        from: &'a str,
        to: &'a str,
    },
    OtherEvent {
        from: &'a str,
        to: &'a str,
    },
    OtherSaga {
        from: &'a str,
        to: &'a str,
    },
    OtherKey {
        from: Option<&'a str>,
        to: Option<&'a str>,
    },
    /// Another subscriber of its event publishes `event` in its place, as after a split or a merge.
    TakenOver {
        by: &'a str,
        event: &'a str,
    },
}

/// The kinds of things that have a stored name. A call is a subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    Subscriber,
    Step,
    Saga,
    Operation,
    Cron,
}

/// Each edit once, although a renamed saga shows in all of its steps.
pub(super) fn unsafe_edits<'a>(locked: &'a Handlers, code: &'a Handlers) -> BTreeSet<Edit<'a>> {
    let builds = Builds { locked, code };
    let edit = |(name, old): (&'a String, &'a Handler)| {
        let of_identity = match code.get(name) {
            Some(new) => builds.edit_of_kept(name, old, new),
            None => builds.rename(name, old),
        };
        builds.rename_of_event(name, old).or(of_identity).or_else(|| builds.takeover(name, old))
    };
    locked.iter().filter_map(edit).collect()
}

/// Pairs of an old and a new subscriber of one event. Whether work has moved between them shows only in their code.
pub(super) fn possible_splits<'a>(
    locked: &'a Handlers,
    code: &'a Handlers,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let added = code.iter().filter(|(name, new)| !locked.contains_key(*name) && !new.is_cron());
    added.filter_map(|(name, new)| {
        let (old, _) = locked.iter().find(|(_, old)| old.on == new.on)?;
        Some((old.as_str(), name.as_str()))
    })
}

#[derive(Clone, Copy)]
struct Builds<'a> {
    locked: &'a Handlers,
    code: &'a Handlers,
}

impl<'a> Builds<'a> {
    fn edit_of_kept(self, name: &'a str, old: &'a Handler, new: &'a Handler) -> Option<Edit<'a>> {
        // Replies are stored under an operation's name, whatever its route.
        if !old.is_subscriber() || !new.is_subscriber() {
            return None;
        }
        if old.on != new.on {
            return Some(Edit { name, kind: EditKind::OtherEvent { from: &old.on, to: &new.on } });
        }
        if old.saga == new.saga && old.key != new.key {
            return Some(Edit { name, kind: EditKind::OtherKey { from: old.key.as_deref(), to: new.key.as_deref() } });
        }
        self.change_of_saga(name, old, new)
    }

    fn change_of_saga(self, name: &'a str, old: &'a Handler, new: &'a Handler) -> Option<Edit<'a>> {
        let (from, to) = old.saga.as_deref().zip(new.saga.as_deref()).filter(|(from, to)| from != to)?;
        let has = |handlers: &Handlers, saga| handlers.values().any(|handler| handler.saga.as_deref() == Some(saga));
        if has(self.code, from) || has(self.locked, to) {
            return Some(Edit { name, kind: EditKind::OtherSaga { from, to } });
        }
        Some(Edit { name: from, kind: EditKind::SagaRenamed { to } })
    }

    fn rename(self, name: &'a str, old: &'a Handler) -> Option<Edit<'a>> {
        // Several handlers of one event may be renamed at once, so only the most alike are offered the old name.
        let likeness = |new: &Handler| {
            (new.saga == old.saga, new.saga.is_some() == old.saga.is_some(), new.publishes == old.publishes)
        };
        let (_, best) = self.added_beside(old).max_by_key(|(_, new)| likeness(new))?;
        let alike = self.added_beside(old).filter(|(_, new)| likeness(new) == likeness(best));
        let role = match best.saga {
            Some(_) => Role::Step,
            None if best.is_operation() => Role::Operation,
            None if best.is_cron() => Role::Cron,
            None => Role::Subscriber,
        };
        let kind = EditKind::Renamed { to: alike.map(|(name, _)| name.as_str()).collect(), on: &old.on, role };
        self.change_of_saga(name, old, best).or(Some(Edit { name, kind }))
    }

    /// The events that are scheduled or under way keep their old name, and would find no subscriber.
    fn rename_of_event(self, name: &'a str, old: &'a Handler) -> Option<Edit<'a>> {
        let from = &old.on;
        if self.code.values().any(|new| new.on == *from || new.publishes.contains(from)) {
            return None;
        }
        let is_new =
            |event: &&String| self.locked.values().all(|it| it.on != **event && !it.publishes.contains(*event));
        let publishers = self.locked.iter().filter(|(_, it)| it.publishes.contains(from));
        let mut replacements =
            publishers.filter_map(|(name, _)| self.code.get(name)).flat_map(|it| &it.publishes).filter(is_new);
        let to = replacements.find(|event| self.code.values().any(|new| new.on == **event && new.saga == old.saga))?;
        Some(Edit { name, kind: EditKind::EventRenamed { from, to } })
    }

    fn takeover(self, name: &'a str, old: &'a Handler) -> Option<Edit<'a>> {
        let publishes =
            |build: &Handlers, name: &str, event: &str| build.get(name).is_some_and(|it| it.publishes.contains(event));
        old.publishes.iter().filter(|event| !publishes(self.code, name, event)).find_map(|event| {
            let mut publishing = self.code.iter().filter(|(_, new)| new.on == old.on && new.publishes.contains(event));
            let (by, _) = publishing.find(|(other, _)| !publishes(self.locked, other, event))?;
            Some(Edit { name, kind: EditKind::TakenOver { by, event } })
        })
    }

    /// The new handlers on the event or route of `old`. Two cron schedules are related only by what they publish.
    fn added_beside(self, old: &'a Handler) -> impl Iterator<Item = (&'a String, &'a Handler)> {
        let is_related =
            |new: &Handler| new.on == old.on && !(old.is_cron() && new.publishes.is_disjoint(&old.publishes));
        self.code.iter().filter(move |(name, new)| is_related(new) && !self.locked.contains_key(*name))
    }
}
