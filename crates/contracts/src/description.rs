//! The description of a service's code, which `<service> describe` prints and `meshctl sync` reads.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::catalogue::{Action, EventEntry, Reaction};
use crate::{Contract, EventDeclaration, Flow, Offer, Roles, declare, qualified_name};

/// One service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceDescription {
    /// Its name.
    pub service: String,
    /// The build that answered.
    pub build: String,
    /// Whether it has a database.
    pub database: bool,
    /// The key-value buckets that it needs, by their full names.
    pub buckets: Vec<String>,
    /// Its subscribers.
    pub subscribers: Vec<SubscriberDescription>,
    /// The operations and timers that publish.
    pub actions: Vec<Action>,
    /// The names of the actions that are cron schedules.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crons: Vec<String>,
    /// Every major version of every event that it may publish.
    pub events: Vec<EventDescription>,
    /// The flows that it declares.
    pub flows: Vec<Flow>,
    /// The marks of its events, and the routes of its actions.
    #[serde(default, skip_serializing_if = "Roles::is_empty")]
    pub roles: Roles,
    /// The fields of its sagas' states that hold personal data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub personal: Vec<String>,
    /// The states of its sagas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub states: Vec<StateDescription>,
    /// Declarations that compile and refer to nothing, for which `meshctl sync` refuses the service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mistakes: Vec<String>,
}

/// One subscriber.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SubscriberDescription {
    /// Its name, by which the inbox deduplicates.
    pub name: String,
    /// The type that it consumes, `<domain>.<event>.v<major>`.
    #[serde(rename = "hears")]
    pub consumes: String,
    /// The older major versions that it upcasts.
    pub lifts: Vec<u16>,
    /// The events that it may publish, `<domain>.<event>`; `None` when its code does not declare them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publishes: Option<Vec<String>>,
    /// The most events that it publishes for one key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_most_per_key: Option<u32>,
    /// The schema of the Rust type that it reads the body into, when the type has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads: Option<Value>,
    /// The saga whose step it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saga: Option<String>,
    /// The field by which such a step selects its state, instead of the event's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saga_key: Option<String>,
}

/// The stored form of one saga's state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateDescription {
    /// The saga's name.
    pub saga: String,
    /// The version that it stores.
    pub version: u16,
    /// The older versions that it upcasts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upcasts: Vec<u16>,
    /// JSON Schema of the state.
    pub schema: Value,
}

/// One major version of one event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EventDescription {
    /// Its entry in the catalogue.
    pub entry: EventEntry,
    /// The fields that hold personal data.
    pub personal: Vec<String>,
    /// JSON Schema of its body.
    pub schema: Value,
}

impl EventDescription {
    /// Every major version in which `C` is published, the oldest first.
    pub fn of<C: Contract>() -> Vec<Self> {
        let describe = |major: EventDeclaration| Self {
            entry: EventEntry {
                revision: major.revision,
                outcome: major.outcomes.iter().map(|outcome| outcome.kind()).collect(),
                undone_by: major.undone_by().map(str::to_owned),
                event_type: major.event_type,
            },
            personal: C::PERSONAL.iter().map(|field| (*field).to_owned()).collect(),
            schema: major.schema,
        };
        declare::<C>().majors().into_iter().map(describe).collect()
    }
}

/// One event in the list of [`publishes!`](crate::publishes).
#[doc(hidden)]
#[derive(Debug)]
pub struct Listed {
    name: String,
    versions: Vec<EventDescription>,
    roles: Roles,
    offer: Option<Offer>,
}

impl Listed {
    #[doc(hidden)]
    pub fn of<C: Contract>() -> Self {
        let mut roles = Roles::default();
        if C::RESTS {
            roles.rests.insert(qualified_name::<C>());
        }
        if C::AFTER_END {
            roles.after_end.insert(qualified_name::<C>());
        }
        if C::OFFERED {
            roles.offered.insert(qualified_name::<C>());
        }
        Self { name: qualified_name::<C>(), versions: EventDescription::of::<C>(), roles, offer: Offer::of::<C>() }
    }
}

/// Describes one event. It is a function, so that a list of events can be a constant.
type Describe = fn() -> Listed;

/// The events that a subscriber, an operation or a timer may publish. Made by [`publishes!`](crate::publishes).
///
/// # Examples
/// ```
/// # use sagamesh_contracts::Event;
/// # use schemars::JsonSchema;
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize, JsonSchema, Event)]
/// # #[event(domain = "flights", key = trip)]
/// # struct FlightBooked { trip: String }
/// const PUBLISHES: sagamesh_contracts::Publishes = sagamesh_contracts::publishes![FlightBooked].at_most_per_key(1);
///
/// assert_eq!(PUBLISHES.names().unwrap(), ["flights.flight_booked"]);
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Publishes {
    events: Option<&'static [Describe]>,
    at_most_per_key: Option<u32>,
}

impl Publishes {
    /// Not declared in code: `meshctl sync` keeps what the catalogue has.
    pub const UNSTATED: Self = Self { events: None, at_most_per_key: None };

    #[doc(hidden)]
    pub const fn new(events: &'static [Describe]) -> Self {
        Self { events: Some(events), at_most_per_key: None }
    }

    /// Declares that the subscriber publishes at most `times` for one key. One subscriber in every cycle must, to bound
    /// the cycle, unless the cycle is [recurring](Self::recurring).
    #[must_use]
    pub const fn at_most_per_key(self, times: u32) -> Self {
        Self { at_most_per_key: Some(times), ..self }
    }

    /// Declares that the subscriber continues its cycle only by scheduling an event for later, as a renewal schedules the next.
    /// Such a cycle needs no bound. One in which no time passes is still parked as a loop.
    #[must_use]
    pub const fn recurring(self) -> Self {
        self.at_most_per_key(Reaction::RECURRING)
    }

    /// The limit that [`Publishes::at_most_per_key`] declared.
    pub fn limit_per_key(&self) -> Option<u32> {
        self.at_most_per_key
    }

    /// Every major version of these events.
    pub fn events(&self) -> Vec<EventDescription> {
        self.listed().flat_map(|event| event.versions).collect()
    }

    /// Their names, `<domain>.<event>`; none for [`Publishes::UNSTATED`].
    pub fn names(&self) -> Option<Vec<String>> {
        self.events.is_some().then(|| self.listed().map(|event| event.name).collect())
    }

    /// The marks of these events.
    pub fn roles(&self) -> Roles {
        let mut roles = Roles::default();
        for event in self.listed() {
            roles.merge(event.roles);
        }
        roles
    }

    /// Those of these events that an operator may publish.
    pub fn offers(&self) -> Vec<Offer> {
        self.listed().filter_map(|event| event.offer).collect()
    }

    fn listed(&self) -> impl Iterator<Item = Listed> {
        self.events.into_iter().flatten().map(|describe| describe())
    }
}

/// Lists the events that a subscriber, an operation or a timer may publish: `publishes![FlightBooked, FlightRefused]`.
#[macro_export]
macro_rules! publishes {
    ($($event:ty),* $(,)?) => {
        $crate::Publishes::new(&[$($crate::description::Listed::of::<$event>),*])
    };
}
