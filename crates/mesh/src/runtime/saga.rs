//! Registers a saga's steps as subscribers.

use std::marker::PhantomData;

use sagamesh_contracts::description::{StateDescription, SubscriberDescription};

use super::service::Service;
use super::{fields, reflection};
use crate::delivery::Registry;
use crate::handler::saga::definition::{PureStep, Saga, StepVisitor, TxStep};
use crate::handler::saga::outline::SagaOutline;
use crate::handler::saga::subscribers::StepSubscriber;

impl Service {
    /// Adds a [saga](macro@crate::saga), with a subscriber for each event that its steps consume. Start-up fails if two sagas
    /// have the same name.
    #[must_use]
    pub fn saga<S: Saga>(mut self) -> Self {
        S::visit_steps(&mut self.registry);
        self.sagas.push(SagaOutline::of::<S>());
        self.declared.states.push(describe_state::<S>());
        self.declared.mistakes.extend(fields::mistake(&format!("the saga {}", S::NAME), S::PERSONAL, fields::of::<S>));
        self
    }

    /// Adds the saga and the key to the description of each step.
    pub(super) fn describe_steps(&self, subscribers: &mut [SubscriberDescription]) {
        for saga in &self.sagas {
            for step in &saga.steps {
                let Some(described) = subscribers.iter_mut().find(|it| it.name == step.subscriber) else { continue };
                described.saga = Some(saga.name.to_owned());
                described.saga_key = step.key_field.map(str::to_owned);
            }
        }
    }

    /// Finds a name that two sagas share, which would mix up their states.
    pub(super) fn duplicate_saga(&self) -> Option<&'static str> {
        let mut seen = std::collections::HashSet::new();
        self.sagas.iter().map(|saga| saga.name).find(|name| !seen.insert(*name))
    }
}

fn describe_state<S: Saga>() -> StateDescription {
    let mut state = StateDescription::default();
    S::NAME.clone_into(&mut state.saga);
    state.version = S::VERSION;
    state.upcasts = S::UPCASTS.iter().map(|(from, _)| *from).collect();
    state.schema = reflection::schema::<S>(&serde_json::to_value(S::default()).unwrap_or_default());
    state
}

impl<S> StepVisitor<S> for Registry {
    fn pure<T: PureStep>(&mut self) {
        self.add_batch(StepSubscriber::<T>(PhantomData));
    }

    fn with_tx<T: TxStep>(&mut self) {
        self.add(StepSubscriber::<T>(PhantomData));
    }
}
