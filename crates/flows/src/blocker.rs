//! Names the delivery that blocks a key.

use std::collections::HashMap;
use std::fmt;

use cli_base::text::Escaped;
use protocol::explain::{Blocked, Blocker};
use protocol::subscriber::PAUSED;
use serde::Serialize;
use uuid::Uuid;

use crate::diagnosis::{Cause, Diagnosis};

/// A parked delivery of a service, and the one that it waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BlockedDelivery {
    /// The service that has both.
    pub service: String,
    /// The two deliveries.
    #[serde(flatten)]
    pub blocked: Blocked,
}

/// The blockers that services have reported, indexed for any number of flows.
#[derive(Debug, Clone, Default)]
pub struct Blockers(HashMap<(String, String, Uuid), Blocker>);

/// A blocker and its service, as text.
pub(crate) struct Named<'a>(pub(crate) &'a str, pub(crate) &'a Blocker);

impl BlockedDelivery {
    /// An entry of a service's reply.
    pub fn new(service: &str, blocked: Blocked) -> Self {
        Self { service: service.to_owned(), blocked }
    }
}

impl Blockers {
    /// Indexes them by the service, the subscriber that waits and the blocker's event, which a [`Cause::ParkedBehind`] has.
    pub fn new<'a>(deliveries: impl IntoIterator<Item = &'a BlockedDelivery>) -> Self {
        let entry = |BlockedDelivery { service, blocked: Blocked { subscriber, blocker, .. } }: &BlockedDelivery| {
            ((service.clone(), subscriber.clone(), blocker.event_id), blocker.clone())
        };
        Self(deliveries.into_iter().map(entry).collect())
    }

    /// Gives each diagnosis of a parked delivery its blocker. A service of an earlier release reports none.
    pub fn name(&self, found: &mut [Diagnosis]) {
        for diagnosis in found {
            if let Cause::ParkedBehind { subscriber, behind } = &diagnosis.cause {
                diagnosis.blocker = self.0.get(&(diagnosis.service.clone(), subscriber.clone(), *behind)).cloned();
            }
        }
    }
}

impl Cause {
    /// Its text, which names the blocker in `service` if that is known.
    pub fn text_behind(&self, service: &str, blocker: Option<&Blocker>) -> String {
        match (self, blocker.map(|blocker| Named(service, blocker))) {
            (Self::ParkedBehind { subscriber, .. }, Some(blocker)) => {
                format!("parked: {subscriber} waits behind {blocker}")
            }
            (Self::NotReached { subscriber, .. }, Some(blocker)) => {
                format!("not reached: {subscriber} waits behind {blocker}")
            }
            _ => self.to_string(),
        }
    }

    /// As [`Cause::needs_a_person`]. A delivery whose blocker goes on automatically needs nobody.
    pub fn needs_a_person_behind(&self, blocker: Option<&Blocker>) -> bool {
        self.needs_a_person()
            && blocker.is_none_or(|it| ![Blocker::RETRYING, Blocker::POSTPONED].contains(&it.why.as_str()))
    }
}

impl fmt::Display for BlockedDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, blocked: Blocked { subscriber, event_id, blocker } } = self;
        write!(f, "{service}/{} on {event_id} waits behind {}", Escaped(subscriber), Named(service, blocker))
    }
}

impl fmt::Display for Named<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(service, Blocker { id, subscriber, event_id, event_type, why, .. }) = self;
        write!(f, "{} on {} {event_id}", Escaped(subscriber), Escaped(event_type))?;
        id.iter().try_for_each(|id| write!(f, " ({service}/{id})"))?;
        match why.as_str() {
            PAUSED => f.write_str(", whose subscriber is paused"),
            why => write!(f, ", which is {}", Escaped(why)),
        }
    }
}
