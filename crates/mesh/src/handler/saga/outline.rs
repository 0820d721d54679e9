//! A saga without its types, for the parts of the runtime that serve all sagas.

use envelope::{Event, RawMessage};

use super::check::StateType;
use super::definition::{PureStep, Saga, Step, StepVisitor, TxStep};

#[derive(Clone)]
pub(crate) struct SagaOutline {
    pub(crate) name: &'static str,
    pub(crate) personal: &'static [&'static str],
    pub(crate) state_type: StateType,
    pub(crate) steps: Vec<StepOutline>,
}

#[derive(Clone)]
pub(crate) struct StepOutline {
    pub(crate) subscriber: &'static str,
    pub(crate) key_field: Option<&'static str>,
    /// The personal fields of its event. A library lists those with the saga's own.
    pub(crate) personal: &'static [&'static str],
    /// Finds the key of the state that a message concerns; `None` if the step cannot read the message.
    pub(crate) key: &'static (dyn Fn(&RawMessage) -> Option<String> + Send + Sync),
}

impl SagaOutline {
    /// The names of its steps.
    pub(crate) fn subscribers(&self) -> Vec<&'static str> {
        self.steps.iter().map(|step| step.subscriber).collect()
    }

    /// The names of the steps that find a state by another field than their event's key.
    pub(crate) fn keyed_by_field(&self) -> Vec<&'static str> {
        self.steps.iter().filter(|step| step.key_field.is_some()).map(|step| step.subscriber).collect()
    }

    /// The names of the fields that expire after its end: its own personal fields, and those of the events that it consumes.
    pub(crate) fn expiring(&self) -> Vec<&'static str> {
        self.personal.iter().chain(self.steps.iter().flat_map(|step| step.personal)).copied().collect()
    }

    pub(crate) fn of<S: Saga>() -> Self {
        let mut outline =
            Self { name: S::NAME, personal: S::PERSONAL, state_type: StateType::of::<S>(), steps: Vec::new() };
        S::visit_steps(&mut outline);
        outline
    }

    fn add<T: Step>(&mut self) {
        let key = &|raw: &RawMessage| envelope::decode(raw).ok().map(|(_, event)| T::key(&event));
        let personal = T::Event::PERSONAL_FIELDS;
        self.steps.push(StepOutline { subscriber: T::NAME, key_field: T::KEY_FIELD, personal, key });
    }
}

impl<S> StepVisitor<S> for SagaOutline {
    fn pure<T: PureStep>(&mut self) {
        self.add::<T>();
    }

    fn with_tx<T: TxStep>(&mut self) {
        self.add::<T>();
    }
}
