//! Finds the subscribers that would not get their events, or could not read them. Does no I/O.

use std::fmt;

use cli_base::output::Escaped;
use project::contracts::compatible::{losses, unmet};
use protocol::nats::DeclaredSubscriber;
use sagamesh_contracts::Roles;
use serde::Serialize;

use super::service::{Service, Services, Version};
use crate::subscribers::UnsafeEdit;

/// A subscriber that would miss its events, misread them, or handle them twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Harm {
    /// The subscriber's service.
    pub service: String,
    /// The subscriber's name.
    pub subscriber: String,
    /// Its event, `<domain>.<event>`.
    pub event: String,
    #[serde(flatten)]
    pub(super) cause: Cause,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "cause", rename_all = "snake_case")]
pub(super) enum Cause {
    /// Nobody has published the event yet. This is never refused: of two services that consume each other's events, one has
    /// to come first.
    Awaited,
    /// The event is no longer published.
    Withdrawn,
    /// None of the versions that the subscriber reads is published.
    Version { reads: Vec<u16> },
    /// The schema does not guarantee a field that the service reads.
    Field { major: u16, problem: String },
    /// The subscriber is renamed, or moves to another event. The text has the remedy.
    Edit { problem: String },
}

/// The harms to one service's subscribers among these publishers. `past` tells a withdrawn event from an awaited one.
pub(super) fn of(reader: &Service, publishers: &Services, past: &[Version]) -> Vec<Harm> {
    let mut harms = Vec::new();
    for (name, subscriber) in &reader.subscribers {
        harms.extend(causes(reader, subscriber, publishers, past).into_iter().map(|cause| Harm {
            service: reader.name.clone(),
            subscriber: name.clone(),
            event: subscriber.event.clone(),
            cause,
        }));
    }
    harms
}

/// The harms that show only when a publisher's schemas are compared with those that the subscribers have been reading.
pub(super) fn of_change(reader: &Service, before: &Services, after: &Services) -> Vec<Harm> {
    let mut harms = Vec::new();
    for (name, DeclaredSubscriber { event, majors, .. }) in &reader.subscribers {
        let publisher = Roles::owner(event);
        for &major in majors {
            let event_type = format!("{event}.v{major}");
            let [before, after] = [before, after].map(|services| services.get(publisher)?.schemas.get(&event_type));
            let (Some(before), Some(after)) = (before, after) else { continue };
            // A publisher's own subscribers change together with its schemas.
            let need = reader.needs.get(&event_type).filter(|_| publisher != reader.name);
            harms.extend(losses(need, before, after).into_iter().map(|problem| Harm {
                service: reader.name.clone(),
                subscriber: name.clone(),
                event: event.clone(),
                cause: Cause::Field { major, problem },
            }));
        }
    }
    harms
}

fn causes(reader: &Service, subscriber: &DeclaredSubscriber, publishers: &Services, past: &[Version]) -> Vec<Cause> {
    let event = &subscriber.event;
    let absent = Service::default();
    let publisher = publishers.get(Roles::owner(event)).unwrap_or(&absent);
    if publisher.is_only_consumer {
        return Vec::new();
    }
    let mut past = past.iter().map(|version| &version.service);
    let Some(published) = publisher.events.get(event) else {
        let was_declared = publisher.retired.contains(event) || past.any(|it| it.events.contains_key(event));
        return vec![if was_declared { Cause::Withdrawn } else { Cause::Awaited }];
    };
    // A hand-written entry may never have said which handler publishes the event.
    if !publisher.emitted.contains(event) && past.any(|it| it.emitted.contains(event)) {
        return vec![Cause::Withdrawn];
    }
    if !subscriber.majors.iter().any(|major| published.contains(major)) {
        return vec![Cause::Version { reads: subscriber.majors.clone() }];
    }
    let mut causes = Vec::new();
    for &major in &subscriber.majors {
        let event_type = format!("{event}.v{major}");
        if let (Some(need), Some(schema)) = (reader.needs.get(&event_type), publisher.schemas.get(&event_type)) {
            causes.extend(unmet("body", need, schema).into_iter().map(|problem| Cause::Field { major, problem }));
        }
    }
    causes
}

impl From<UnsafeEdit> for Harm {
    fn from(edit: UnsafeEdit) -> Self {
        let cause = Cause::Edit { problem: edit.to_string() };
        Self { service: edit.service, subscriber: edit.subscriber, event: edit.event, cause }
    }
}

impl Harm {
    /// The services whose declarations can cause it.
    pub(super) fn parties(&self) -> Vec<&str> {
        match self.cause {
            Cause::Edit { .. } => vec![&self.service],
            _ => vec![self.publisher(), &self.service],
        }
    }

    /// The service that publishes the event.
    pub fn publisher(&self) -> &str {
        Roles::owner(&self.event)
    }

    /// Whether the event has not been published yet, as far as the mesh remembers.
    pub fn is_awaited(&self) -> bool {
        self.cause == Cause::Awaited
    }

    /// Whether `earlier` already did this harm. A subscriber that got no events cannot be worse off.
    pub(super) fn is_covered_by(&self, earlier: &Self) -> bool {
        let was_cut_off = matches!(earlier.cause, Cause::Withdrawn | Cause::Version { .. });
        (&self.service, &self.subscriber, &self.event) == (&earlier.service, &earlier.subscriber, &earlier.event)
            && (was_cut_off || self.cause == earlier.cause)
    }

    /// The order of deployments in which the service `by` can make its change safely.
    pub(super) fn safe_sequence(&self, by: &str) -> Option<String> {
        let Self { service, subscriber, event, .. } = self;
        let publisher = self.publisher();
        let migration = format!("deploy {service} on the new version; then drop the old one");
        Some(match self.cause {
            Cause::Awaited | Cause::Edit { .. } => return None,
            _ if by != publisher => format!("deploy a build of {publisher} that publishes this; then deploy {service}"),
            Cause::Withdrawn => format!("deploy {service} without {subscriber}; then stop publishing {event}"),
            Cause::Version { .. } => format!("deploy {publisher} with both versions of {event}; {migration}"),
            Cause::Field { .. } => {
                format!("make the change in a new major version, and deploy {publisher} with both; {migration}")
            }
        })
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let event = &self.event;
        let publisher = self.publisher();
        let what = match &self.cause {
            Cause::Awaited => format!("{event}, which no deployed service declares"),
            Cause::Withdrawn => format!("{event}, which {publisher} no longer publishes"),
            Cause::Version { reads } => {
                let types: Vec<String> = reads.iter().map(|major| format!("{event}.v{major}")).collect();
                format!("{}, which {publisher} does not publish", types.join(" or "))
            }
            Cause::Field { major, problem } => format!("{event}.v{major}, where {problem}"),
            Cause::Edit { problem } => return f.write_str(problem),
        };
        write!(f, "{}", Escaped(&format!("{}/{} reads {what}", self.service, self.subscriber)))
    }
}
