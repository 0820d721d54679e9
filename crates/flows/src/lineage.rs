//! Relates a flow's events by cause and by key.
//!
//! Keys form a tree below the flow's own. A key's parent is the key of the event that caused its first one, so `order:seller`
//! is below `order` whatever their spelling. Keys that begin with the same kind of event are siblings: different parts.

use std::collections::HashMap;

use envelope::ids;
use uuid::Uuid;

use crate::timeline_event::TimelineEvent;

/// A key, by its number in a [`Lineage`].
pub(crate) type Key = usize;

/// The flow's own key.
pub(crate) const OWN: Key = 0;

/// The name of the event with which a key begins. `None` stands for the key itself, in place of one below it.
pub(crate) type Branch<'a> = Option<&'a str>;

/// A flow's events, each known by its position.
pub(crate) struct Lineage<'a> {
    pub(crate) events: &'a [TimelineEvent],
    pub(crate) names: Vec<&'a str>,
    /// Only causes that are earlier in the stream, so that no chain is a cycle.
    pub(crate) causes: Vec<Option<usize>>,
    pub(crate) keys: Vec<Key>,
    /// For each key, its parent and its first event.
    tree: Vec<(Option<Key>, usize)>,
}

impl<'a> Lineage<'a> {
    pub(crate) fn new(flow_id: Uuid, events: &'a [TimelineEvent]) -> Self {
        let names = events.iter().map(TimelineEvent::qualified_name).collect();
        let first = events.iter().position(|event| ids::is_flow_of(flow_id, &event.key)).unwrap_or_default();
        let mut lineage = Self { events, names, causes: Vec::new(), keys: Vec::new(), tree: vec![(None, first)] };
        let mut by_id = HashMap::<Uuid, usize>::new();
        let mut by_text = HashMap::new();
        for (at, event) in events.iter().enumerate() {
            let cause = event.caused_by.and_then(|id| by_id.get(&id).copied());
            let new_key = || if ids::is_flow_of(flow_id, &event.key) { OWN } else { lineage.add_key(at, cause) };
            let key = *by_text.entry(&event.key).or_insert_with(new_key);
            lineage.causes.push(cause);
            lineage.keys.push(key);
            by_id.extend(event.newer_versions().iter().map(|version| version.id).chain([event.id]).map(|id| (id, at)));
        }
        lineage
    }

    /// A key that descends from one of its own kind becomes its sibling, so the tree is no deeper than there are kinds of events.
    fn add_key(&mut self, first: usize, cause: Option<usize>) -> Key {
        let from = cause.map_or(OWN, |cause| self.keys[cause]);
        let above_sibling = self.path(from).find(|(_, branch)| *branch == Some(self.names[first]));
        self.tree.push((Some(above_sibling.map_or(from, |(key, _)| key)), first));
        self.tree.len() - 1
    }

    /// The positions of the events of this name.
    pub(crate) fn named(&self, name: &str) -> Vec<usize> {
        (0..self.names.len()).filter(|at| self.names[*at] == name).collect()
    }

    /// A key and those above it, each with the branch that leads back down.
    pub(crate) fn path(&self, key: Key) -> impl Iterator<Item = (Key, Branch<'a>)> {
        std::iter::successors(Some((key, None)), |(below, _)| {
            let (parent, first) = self.tree[*below];
            Some((parent?, Some(self.names[first])))
        })
    }

    /// Whether two keys are siblings, or are below siblings.
    pub(crate) fn are_apart(&self, one: Key, other: Key) -> bool {
        let mut forks = self.path(one).filter_map(|(key, branch)| {
            self.path(other).find(|(above, _)| *above == key).map(|(_, other)| branch.is_some() && branch == other)
        });
        forks.next().unwrap_or_default()
    }

    /// The first event of a key.
    pub(crate) fn first_of(&self, key: Key) -> usize {
        self.tree[key].1
    }

    /// Whether an event is by the service that published the first event of `key`.
    pub(crate) fn is_by_starter_of(&self, at: usize, key: Key) -> bool {
        self.events[at].service == self.events[self.first_of(key)].service
    }

    /// The same for the event's own key.
    pub(crate) fn is_by_starter(&self, at: usize) -> bool {
        self.is_by_starter_of(at, self.keys[at])
    }
}

/// Some events, grouped so that those nearest to a key are found without a search.
pub(crate) struct KeyIndex<'a> {
    /// Each group is in the order of the stream.
    pub(crate) groups: Vec<Vec<usize>>,
    by_key: HashMap<Key, Vec<(Branch<'a>, usize)>>,
}

impl<'a> KeyIndex<'a> {
    pub(crate) fn new(lineage: &Lineage<'a>, events: impl IntoIterator<Item = usize>) -> Self {
        let mut index = Self { groups: Vec::new(), by_key: HashMap::new() };
        for at in events {
            for (key, branch) in lineage.path(lineage.keys[at]) {
                let group = index.group(key, branch).unwrap_or(index.groups.len());
                if group == index.groups.len() {
                    index.groups.push(Vec::new());
                    index.by_key.entry(key).or_default().push((branch, group));
                }
                index.groups[group].push(at);
            }
        }
        index
    }

    /// The group of the events with this key, or in one branch below it.
    pub(crate) fn group(&self, key: Key, branch: Branch<'_>) -> Option<usize> {
        self.by_key.get(&key)?.iter().find(|(known, _)| *known == branch).map(|(_, group)| *group)
    }

    /// The group that is nearest to a key in the tree, and is not about one of its siblings.
    pub(crate) fn nearest(&self, lineage: &Lineage<'_>, key: Key) -> Option<usize> {
        lineage.path(key).find_map(|(key, branch)| {
            let beside = || self.by_key.get(&key)?.iter().find(|(other, _)| *other != branch).map(|(_, group)| *group);
            self.group(key, None).or_else(beside)
        })
    }
}
