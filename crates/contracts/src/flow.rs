//! Flow declarations: which events are expected after which.
//!
//! No orchestrator runs a flow, and each service knows only its own subscribers. Tools follow a flow by the roles of
//! its events. A declaration adds a name and deadlines: one for the whole flow, and finer ones for its steps.

use std::time::Duration;

use envelope::Event;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Roles, qualified_name};

/// How long a service may take for one step by default, from the time of the event that it reacts to.
const STEP_WITHIN: Duration = Duration::from_secs(30);

/// A kind of flow. Events are named `<domain>.<event>`, whatever their major version.
///
/// A flow is finished when it has one of its `terminal` events and no step is open.
///
/// # Examples
/// ```
/// # use sagamesh_contracts::Event;
/// # use schemars::JsonSchema;
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize, JsonSchema, Event)]
/// # #[event(domain = "trips", key = trip)]
/// # struct TripRequested { trip: String }
/// # #[derive(Serialize, Deserialize, JsonSchema, Event)]
/// # #[event(domain = "flights", key = trip)]
/// # struct FlightBooked { trip: String }
/// use std::time::Duration;
/// use sagamesh_contracts::{Flow, Step};
///
/// let limit = Duration::from_secs(10);
/// let trip = Flow::new::<TripRequested>("trip").ends_with::<FlightBooked>();
/// let flow = trip.clone().within(limit);
///
/// assert_eq!(flow.deadline(), Some(limit));
/// assert_eq!(flow, trip.step(Step::after::<TripRequested>().expect::<FlightBooked>().within(limit)));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Flow {
    /// Its name.
    pub name: String,
    /// The event that starts it.
    pub entry: String,
    /// The events that end it.
    pub terminal: Vec<String>,
    /// The expected steps.
    pub steps: Vec<Step>,
}

/// After `after`, one of `expect` within `within`.
///
/// Each occurrence of `after` opens the step, once the flow also holds `given`, if one is named. Its time runs from the later of
/// the two. It is closed by one of `expect` that has its key or descends from it, or that is about the whole flow, in whatever
/// order they arrived. [`Flow`] has an example.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// The event that opens the step.
    pub after: String,
    /// A second event without which the step does not open. It equals `after` in a step of [`Step::after_all`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given: Option<String>,
    /// Any one of these events completes it.
    pub expect: Vec<String>,
    /// The time after which it is late; in JSON, seconds.
    #[serde(rename = "within_seconds", serialize_with = "seconds_out", deserialize_with = "seconds_in")]
    pub within: Duration,
    /// The service responsible for it.
    pub owner: String,
}

fn seconds_out<S: serde::Serializer>(within: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(within.as_secs())
}

fn seconds_in<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    u64::deserialize(deserializer).map(Duration::from_secs)
}

impl Flow {
    /// A flow that starts with `Entry`, and has no terminal event and no step yet.
    pub fn new<Entry: Event>(name: &str) -> Self {
        Self { name: name.to_owned(), entry: qualified_name::<Entry>(), terminal: Vec::new(), steps: Vec::new() }
    }

    /// Adds an event that ends the flow.
    #[must_use]
    pub fn ends_with<E: Event>(mut self) -> Self {
        self.terminal.push(qualified_name::<E>());
        self
    }

    /// Gives the flow its deadline: it is stuck if it has not ended this long after its entry event, in whole seconds.
    ///
    /// Call it after the last [`Flow::ends_with`], because it is stored as the step from the entry event to the ends.
    #[must_use]
    pub fn within(self, within: Duration) -> Self {
        let owner = Roles::owner(self.terminal.first().unwrap_or(&self.entry)).to_owned();
        let whole = Step { after: self.entry.clone(), given: None, expect: self.terminal.clone(), within, owner };
        self.step(whole)
    }

    /// Adds an expected step.
    #[must_use]
    pub fn step(mut self, step: Step) -> Self {
        self.steps.push(step);
        self
    }

    /// How long a flow may take: the longest step that only a terminal event completes. `None` when there is no such
    /// step.
    pub fn deadline(&self) -> Option<Duration> {
        let whole = |step: &&Step| {
            step.after == self.entry
                && step.given.is_none()
                && step.expect.iter().all(|event| self.terminal.contains(event))
        };
        self.steps.iter().filter(whole).map(|step| step.within).max()
    }
}

impl Step {
    /// Begins a step that `E` opens.
    pub fn after<E: Event>() -> After {
        After { after: qualified_name::<E>(), given: None }
    }

    /// Begins a step that opens once however often `E` occurs, and that any expected event closes. Its time runs from the last `E`.
    ///
    /// It declares a join whose result could be taken for the answer to one part. It is stored as a `given` and no field of its
    /// own, because released tools refuse a flow with an unknown field.
    pub fn after_all<E: Event>() -> After {
        Self::after::<E>().given::<E>()
    }

    /// Adds another event that completes the step.
    #[must_use]
    pub fn or<E: Event>(mut self) -> Self {
        self.expect.push(qualified_name::<E>());
        self
    }

    /// Sets when the step is late, in whole seconds. The default is 30.
    #[must_use]
    pub fn within(self, within: Duration) -> Self {
        Self { within, ..self }
    }
}

/// A [`Step`] under construction, which expects no event yet.
#[derive(Debug, Clone)]
#[must_use]
pub struct After {
    after: String,
    given: Option<String>,
}

impl After {
    /// Opens the step only when the flow holds `E` as well.
    pub fn given<E: Event>(self) -> Self {
        Self { given: Some(qualified_name::<E>()), ..self }
    }

    /// Builds the step that `E` completes. The service that publishes `E` is responsible for it.
    pub fn expect<E: Event>(self) -> Step {
        let Self { after, given } = self;
        Step { after, given, expect: vec![qualified_name::<E>()], within: STEP_WITHIN, owner: E::DOMAIN.to_owned() }
    }
}
