//! What is expected after what: a flow as data, for whoever watches it.
//!
//! Nobody conducts a flow. Each service knows its own reactions; this declaration lets observers say which step is late and
//! whose it is.

use std::time::Duration;

use envelope::Event;
use serde::{Deserialize, Deserializer, Serialize};

use crate::fact;

/// How long a service may take for one step, from the time of the fact that it reacts to.
const STEP_WITHIN: Duration = Duration::from_secs(30);

/// A kind of flow. Facts are named `<domain>.<fact>`, whatever their major.
///
/// A flow is finished when one of its `terminal` facts is there and no step is open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Flow {
    /// What it is called.
    pub name: String,
    /// The fact that begins it.
    pub entry: String,
    /// The facts that end it.
    pub terminal: Vec<String>,
    /// What is expected on the way.
    pub steps: Vec<Step>,
}

/// After `after`, one of `expect` within `within`.
///
/// A step is open while the flow holds `after` (and `given`, if one is named) and none of `expect`, in whatever order they
/// arrived. Its time runs from the later of `after` and `given`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// The fact that opens the step.
    pub after: String,
    /// A second fact without which nothing is owed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given: Option<String>,
    /// Any of these settles it.
    pub expect: Vec<String>,
    /// From then on it is late, in seconds.
    #[serde(rename = "within_seconds", serialize_with = "seconds_out", deserialize_with = "seconds_in")]
    pub within: Duration,
    /// The service that owes it.
    pub owner: String,
}

fn seconds_out<S: serde::Serializer>(within: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(within.as_secs())
}

fn seconds_in<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    u64::deserialize(deserializer).map(Duration::from_secs)
}

impl Flow {
    /// A flow that begins with `Entry`, and has no end and no step yet.
    ///
    /// ```
    /// # use contracts::{Event, Flow, Step};
    /// fn trip<Requested: Event, Booked: Event, Confirmed: Event>() -> Flow {
    ///     Flow::new::<Requested>("trip")
    ///         .step(Step::after::<Requested>().expect::<Booked>())
    ///         .step(Step::after::<Booked>().expect::<Confirmed>())
    ///         .ends_with::<Confirmed>()
    /// }
    /// ```
    pub fn new<Entry: Event>(name: &str) -> Self {
        Self { name: name.to_owned(), entry: fact::<Entry>(), terminal: Vec::new(), steps: Vec::new() }
    }

    /// Adds an event that ends the flow.
    #[must_use]
    pub fn ends_with<E: Event>(mut self) -> Self {
        self.terminal.push(fact::<E>());
        self
    }

    /// Adds what is expected on the way.
    #[must_use]
    pub fn step(mut self, step: Step) -> Self {
        self.steps.push(step);
        self
    }

    /// How long a flow may take: the longest step that only an end settles. Nothing when no step says so.
    pub fn deadline(&self) -> Option<Duration> {
        let whole = |step: &&Step| {
            step.after == self.entry
                && step.given.is_none()
                && step.expect.iter().all(|fact| self.terminal.contains(fact))
        };
        self.steps.iter().filter(whole).map(|step| step.within).max()
    }
}

impl Step {
    /// Begins a step that `E` opens.
    pub fn after<E: Event>() -> After {
        After { after: fact::<E>(), given: None }
    }

    /// Adds another event that settles the step.
    #[must_use]
    pub fn or<E: Event>(mut self) -> Self {
        self.expect.push(fact::<E>());
        self
    }

    /// Sets when the step is late, in whole seconds. The default is 30.
    #[must_use]
    pub fn within(self, within: Duration) -> Self {
        Self { within, ..self }
    }
}

/// A step that does not yet say what it expects.
#[derive(Debug, Clone)]
#[must_use]
pub struct After {
    after: String,
    given: Option<String>,
}

impl After {
    /// Opens the step only when the flow holds `E` as well.
    pub fn given<E: Event>(self) -> Self {
        Self { given: Some(fact::<E>()), ..self }
    }

    /// The step that `E` settles. The service that publishes `E` owes it.
    pub fn expect<E: Event>(self) -> Step {
        let Self { after, given } = self;
        Step { after, given, expect: vec![fact::<E>()], within: STEP_WITHIN, owner: E::DOMAIN.to_owned() }
    }
}
