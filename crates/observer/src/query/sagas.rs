//! The saga states that a flow has touched, as the services hold them now.

use std::time::Duration;

use flows::TimelineEvent;
use futures_util::future::join_all;
use protocol::saga::{SagaState, SagaStates};

use super::mask::Mask;
use crate::state::{Model, Observer};
use crate::view::Saga;

impl Observer {
    /// The states that these events have touched, unmasked, each with its service.
    pub(super) async fn saga_states(
        &self,
        events: &[TimelineEvent],
        model: &Model,
        timeout: Duration,
    ) -> Vec<(String, SagaState)> {
        let answers = self.answering(model).map(async |entry| {
            let request = flows::saga_question(events, entry)?;
            let answer = tokio::time::timeout(timeout, self.ask(&entry.service, &request));
            let SagaStates { sagas } = answer.await.ok()?.ok()?;
            Some(sagas.into_iter().map(|state| (entry.service.clone(), state)).collect::<Vec<_>>())
        });
        join_all(answers.collect::<Vec<_>>()).await.into_iter().flatten().flatten().collect()
    }
}

pub(super) fn shown(service: String, SagaState { saga, key, version, ended, state }: SagaState, mask: &Mask) -> Saga {
    Saga { service, saga, key: mask.text(&key), version, ended, state: mask.body(state.as_bytes()) }
}
