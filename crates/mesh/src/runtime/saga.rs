//! Registers a saga's steps as subscribers.

use std::marker::PhantomData;

use sagamesh_contracts::description::SubscriberDescription;

use super::fields;
use super::service::Service;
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

impl<S> StepVisitor<S> for Registry {
    fn pure<T: PureStep>(&mut self) {
        self.add_batch(StepSubscriber::<T>(PhantomData));
    }

    fn with_tx<T: TxStep>(&mut self) {
        self.add(StepSubscriber::<T>(PhantomData));
    }
}
