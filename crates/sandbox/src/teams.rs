//! Works out which of the other teams' services take part in a flow, from the contracts that a project has of them.

use std::collections::BTreeSet;

use capture::Flow;
use envelope::Metadata;
use flows::graph::Graph;
use project::Project;
use project::catalogue::Catalogue;
use project::contracts::files::ContractFiles;
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::{Reaction, ServiceEntry};

/// The source of the events that are made from a sample. It lies outside the mesh, because their real publisher, once it runs on
/// the same data, would otherwise take them for commits that its database has lost.
pub const SAMPLE_SOURCE: &str = "urn:meshctl:sample";

/// Services, or events as `<domain>.<event>`.
pub type Names = BTreeSet<String>;

/// The services of a run, and those of the teams whose projects are absent from it.
#[derive(Debug, Default)]
pub struct Teams {
    present: Vec<ServiceEntry>,
    absent: Vec<ServiceEntry>,
    /// The absent services' events that are marked as effects.
    effects: Names,
    /// The events of all services.
    graph: Graph,
}

impl Teams {
    /// Reads the pulled contracts. For a service without any, the copies in `needs/` still say which events are effects.
    pub fn of(project: &Project, catalogue: &Catalogue) -> anyhow::Result<Self> {
        let mut teams = Self { present: catalogue.services.clone(), ..Self::default() };
        for name in project.service_names() {
            if teams.is_absent(name) {
                teams.present.push(ServiceEntry { service: name.to_owned(), ..ServiceEntry::default() });
            }
        }
        let mut absent = Vec::new();
        let mut effects = Names::new();
        for member in project.members() {
            for files in ContractFiles::pulled(member)? {
                absent.extend(files.catalogue()?.services.into_iter().filter(|it| teams.is_absent(&it.service)));
            }
            for (event_type, schema) in member.copied_schemas()? {
                let roles = schema["x-event"]["outcome"].as_array();
                if teams.is_absent(&event_type.domain) && roles.is_some_and(|it| it.contains(&"effect".into())) {
                    effects.insert(event_type.qualified_name());
                }
            }
        }
        let graph = Graph::of_services(&[&teams.present[..], &absent[..]].concat());
        effects.extend(graph.effects.keys().filter(|effect| teams.is_absent(effect)).cloned());
        Ok(Self { absent, effects, graph, ..teams })
    }

    /// Whether this service, or the publisher of this event, belongs to no project of the run.
    pub fn is_absent(&self, name: &str) -> bool {
        self.present.iter().all(|entry| entry.service != Roles::owner(name))
    }

    /// Whether the pulled contracts have this event.
    pub fn declares(&self, event: &str) -> bool {
        self.absent.iter().flat_map(|entry| &entry.events).any(|it| it.event_type.qualified_name() == event)
    }

    /// The absent services that have published one of these events, or may publish another because of them.
    pub fn involved(&self, events: &Names) -> Names {
        self.absent_publishers(events.union(&self.consequences(events)))
    }

    /// The absent services whose answers to the run's own events a present service consumes, or which end the flow.
    pub fn awaited(&self, events: &Names) -> Names {
        if self.absent.is_empty() {
            return Names::new();
        }
        let answers = self.answers(events);
        let has_own_end = events.union(&answers).any(|event| self.is_own_end(event));
        self.absent_publishers(
            answers.iter().filter(|it| self.is_consumed(it) || !has_own_end && self.graph.ends.contains(*it)),
        )
    }

    /// The absent services that have an effect among these events, or may have one because of them.
    pub fn with_effects(&self, events: &Names) -> Names {
        let mut possible = events | &self.consequences(events);
        // Without a pulled catalogue, nothing says which events lead to an effect.
        possible.extend(self.effects.iter().filter(|effect| !self.declares(effect)).cloned());
        self.absent_publishers(possible.intersection(&self.effects))
    }

    /// Whether a present service consumes an event of this service.
    pub fn listens_to(&self, service: &str) -> bool {
        reactions(&self.present).any(|reaction| Roles::owner(&reaction.on) == service)
    }

    /// Whether another team is in charge of a flow: it has begun the flow, and the present services neither end it nor direct
    /// the effects of others in it.
    pub fn is_led_by_others(&self, flow: &Flow) -> bool {
        let Some(first) = flow.events.first() else { return false };
        if is_of_no_team(first.metadata()) || !self.is_absent(first.service()) {
            return false;
        }
        let events = events_of(flow);
        let ends_it = self.consequences(&events).union(&events).any(|event| self.is_own_end(event));
        let directs_effects = self.answers(&events).intersection(&self.effects).any(|effect| self.is_consumed(effect));
        !ends_it && !directs_effects
    }

    fn is_own_end(&self, event: &str) -> bool {
        self.graph.ends.contains(event) && !self.is_absent(event)
    }

    fn is_consumed(&self, event: &str) -> bool {
        reactions(&self.present).any(|reaction| reaction.on == event)
    }

    fn absent_publishers<'a>(&self, events: impl Iterator<Item = &'a String>) -> Names {
        events.filter(|event| self.is_absent(event)).map(|event| Roles::owner(event).to_owned()).collect()
    }

    /// The consequences of those events that a present service has published.
    fn answers(&self, events: &Names) -> Names {
        self.consequences(&events.iter().filter(|event| !self.is_absent(event)).cloned().collect())
    }

    /// All that the subscribers of any team may publish because of these events.
    fn consequences(&self, events: &Names) -> Names {
        let answers = events.iter().flat_map(|event| self.graph.answers(event));
        self.graph.following(answers).into_iter().map(str::to_owned).collect()
    }
}

/// Whether an event comes from a producer outside the mesh, which has no project that could be added.
pub fn is_of_no_team(event: &Metadata) -> bool {
    event.is_external() && event.source != SAMPLE_SOURCE
}

/// The names of a flow's events.
pub fn events_of(flow: &Flow) -> Names {
    flow.events.iter().map(|event| event.metadata().event_type.qualified_name()).collect()
}

/// Says that something needs these services, and how to run them.
pub fn needs(services: &Names) -> String {
    let names = Vec::from_iter(services.iter().map(String::as_str)).join(", ");
    let projects = if services.len() == 1 { "its project" } else { "their projects" };
    format!("needs {names}: add {projects} with --with FOLDER")
}

fn reactions(services: &[ServiceEntry]) -> impl Iterator<Item = &Reaction> {
    services.iter().flat_map(|entry| &entry.reactions)
}
