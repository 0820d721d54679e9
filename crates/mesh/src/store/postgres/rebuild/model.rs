//! The subscribers that are rebuilt together. No I/O.

use std::sync::Arc;

use envelope::EventType;

use crate::delivery::{ErasedSubscriber, Registry};

/// The subscribers that name the same read model, or one that names none.
#[derive(Clone)]
pub(crate) struct ReadModel {
    /// The name of the read model, or of its only subscriber.
    pub(crate) name: &'static str,
    /// In the order in which they get an event that several consume.
    pub(crate) subscribers: Vec<Arc<dyn ErasedSubscriber>>,
    /// Their names, sorted. The first one holds the lease and the count of dead letters.
    pub(crate) names: Vec<String>,
}

impl ReadModel {
    /// The read model that `subscriber` fills.
    pub(crate) fn of(registry: &Registry, subscriber: &Arc<dyn ErasedSubscriber>) -> Self {
        let subscribers = match subscriber.options().read_model {
            Some(name) => registry.iter().filter(|other| other.options().read_model == Some(name)).cloned().collect(),
            None => vec![Arc::clone(subscriber)],
        };
        let mut names = Vec::from_iter(subscribers.iter().map(|subscriber| subscriber.name().to_owned()));
        names.sort_unstable();
        Self { name: subscriber.options().read_model.unwrap_or(subscriber.name()), subscribers, names }
    }

    /// Every read model of a service, once.
    pub(crate) fn all(registry: &Registry) -> impl Iterator<Item = Self> {
        let models = registry.iter().map(|subscriber| (Self::of(registry, subscriber), subscriber.name()));
        models.filter(|(model, subscriber)| model.leader() == *subscriber).map(|(model, _)| model)
    }

    /// The part that these subscribers fill. `names` is sorted and not empty.
    pub(crate) fn only(&self, names: Vec<String>) -> Self {
        let mut subscribers = self.subscribers.clone();
        subscribers.retain(|subscriber| names.iter().any(|name| name == subscriber.name()));
        Self { name: self.name, subscribers, names }
    }

    /// Whether a new subscriber of it gets the stream's earlier events: it is marked as a read model, and has no other effect.
    pub(crate) fn fills_itself(&self) -> bool {
        self.subscribers.iter().all(|subscriber| {
            let is_marked = subscriber.options().rebuilds || subscriber.options().read_model.is_some();
            is_marked
                && !subscriber.kind().calls_outside()
                && subscriber.published_names().is_none_or(|it| it.is_empty())
        })
    }

    pub(crate) fn leader(&self) -> &str {
        &self.names[0]
    }

    /// The major versions that its subscribers read, each once.
    pub(crate) fn reads(&self) -> Vec<EventType> {
        let mut versions = Vec::from_iter(self.subscribers.iter().flat_map(|subscriber| subscriber.reads()));
        versions.sort_by_key(ToString::to_string);
        versions.dedup();
        versions
    }

    /// Its events as `<domain>.<event>`, each once.
    pub(crate) fn events(&self) -> Vec<String> {
        let mut events = Vec::from_iter(self.reads().iter().map(EventType::qualified_name));
        events.dedup();
        events
    }

    /// Why it cannot be rebuilt, if it cannot.
    pub(crate) fn refusal(&self) -> Option<String> {
        let has_hook = self.subscribers.iter().any(|subscriber| subscriber.options().rebuilds);
        self.subscribers.iter().find_map(|subscriber| {
            let it = if subscriber.name() == self.name { "it" } else { subscriber.name() };
            Some(match subscriber.published_names() {
                _ if subscriber.kind().calls_outside() => format!("{it} calls another system, and would do so again"),
                Some(events) if !events.is_empty() => {
                    format!("{it} publishes {}, and would do so again", events.join(", "))
                }
                _ if !has_hook => "it has no reset hook; add `reset = FUNCTION`, or `REBUILDS` and `reset`".to_owned(),
                None => format!("{it} does not declare that it publishes nothing; add `publishes![]`"),
                Some(_) => return None,
            })
        })
    }
}
