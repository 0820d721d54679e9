//! The event types, from the catalogue and the installed schemas.

use std::collections::BTreeMap;

use sagamesh_contracts::catalogue::ServiceEntry;

use crate::client::Schemas;
use crate::error::Error;
use crate::state::Observer;
use crate::view::{DeclaredEvent, DeclaredEvents, EventReader, EventVersion};

impl Observer {
    /// Every event that a service publishes, consumes or has a schema of.
    ///
    /// # Errors
    /// When the schemas cannot be read from the mesh.
    pub async fn declared_events(&self) -> Result<DeclaredEvents, Error> {
        if !self.is_connected() {
            return Err(Error::Unavailable("the schemas are stored in NATS, which cannot be reached".to_owned()));
        }
        let schemas = self.mesh.schemas().await;
        let schemas = schemas.map_err(|error| Error::Unavailable(format!("cannot read the schemas: {error:#}")))?;
        Ok(DeclaredEvents { events: collect(&self.model().declarations.services, schemas) })
    }

    /// One event, named `<domain>.<event>`. A major version after the name is ignored.
    ///
    /// # Errors
    /// When no service declares it, or the schemas cannot be read from the mesh.
    pub async fn declared_event(&self, name: &str) -> Result<DeclaredEvent, Error> {
        let wanted = name.parse().map_or_else(|_| name.to_owned(), |event_type| without_version(&event_type));
        let found = self.declared_events().await?.events.into_iter().find(|it| it.event == wanted);
        found.ok_or_else(|| Error::NotFound(format!("no service of this mesh declares the event {name:?}")))
    }
}

fn without_version(event_type: &envelope::EventType) -> String {
    format!("{}.{}", event_type.domain, event_type.name)
}

/// The major versions of each event.
#[derive(Default)]
struct Versions(BTreeMap<String, BTreeMap<u16, EventVersion>>);

impl Versions {
    fn entry(&mut self, event: String, major: u16) -> &mut EventVersion {
        let unknown = EventVersion { major, published: false, schema: None, readers: Vec::new() };
        self.0.entry(event).or_default().entry(major).or_insert(unknown)
    }
}

fn collect(services: &[ServiceEntry], schemas: Schemas) -> Vec<DeclaredEvent> {
    let mut versions = Versions::default();
    for ((event, major), schema) in schemas {
        versions.entry(event, major).schema = Some(schema);
    }
    for entry in services {
        for declared in &entry.events {
            versions.entry(without_version(&declared.event_type), declared.event_type.major).published = true;
        }
        for reaction in &entry.reactions {
            for major in reaction.lifts.iter().chain(&reaction.majors) {
                versions.entry(reaction.on.clone(), *major).readers.push(EventReader {
                    service: entry.service.clone(),
                    subscriber: reaction.subscriber.clone(),
                    upcasts: reaction.lifts.contains(major),
                });
            }
        }
    }
    versions.0.into_iter().map(|(event, all)| describe(&event, all.into_values().rev().collect(), services)).collect()
}

fn describe(event: &str, versions: Vec<EventVersion>, services: &[ServiceEntry]) -> DeclaredEvent {
    let (service, name) = event.split_once('.').unwrap_or_default();
    let handlers = services.iter().filter(|entry| entry.service == service).flat_map(|entry| {
        let actions = entry.actions.iter().map(|action| (&action.name, &action.emits));
        actions.chain(entry.reactions.iter().map(|reaction| (&reaction.subscriber, &reaction.emits)))
    });
    let publishers = handlers.filter(|(_, emits)| emits.iter().any(|emitted| emitted == event));
    let published_by = publishers.map(|(handler, _)| handler.clone()).collect();
    // The name of a published event has been parsed as an event type, so it is safe to paste into a shell.
    let subscribe = if versions.iter().any(|version| version.published) {
        vec![
            "meshctl contracts pull".to_owned(),
            format!("meshctl new subscriber on-{} --service YOUR_SERVICE --on {event}", name.replace('_', "-")),
        ]
    } else {
        Vec::new()
    };
    DeclaredEvent { event: event.to_owned(), service: service.to_owned(), published_by, versions, subscribe }
}
