//! Asks the services for the saga states that a flow has touched, and masks their personal values.

use std::fmt;

use capture::personal::{PersonalValues, Scope};
use client::broker::Broker;
use client::control::ask;
use client::declarations::Declarations;
use envelope::json::Json;
use futures_util::future::join_all;
use protocol::saga::{SagaState, SagaStates};
use serde::Serialize;

use super::exact::ExactTimeline;

/// The state of one saga, as `flows show` prints it.
#[derive(Debug, Serialize)]
pub(super) struct ShownSaga {
    pub(super) service: String,
    pub(super) saga: String,
    pub(super) key: String,
    version: i32,
    /// A correction names it, and is refused if the state has changed since.
    pub(super) revision: String,
    pub(super) ended: bool,
    state: Json,
}

/// Services that do not answer are skipped.
pub(super) async fn of(broker: &Broker, timeline: &ExactTimeline, declarations: &Declarations) -> Vec<ShownSaga> {
    let answers = declarations.catalogue.services.iter().map(|entry| async move {
        let request = flows::saga_question(&timeline.events, entry)?;
        let SagaStates { sagas } = ask(broker, &entry.service, &request).await.ok()?;
        Some(Vec::from_iter(sagas.into_iter().map(|state| (entry.service.clone(), state))))
    });
    let states: Vec<_> = join_all(answers).await.into_iter().flatten().flatten().collect();
    let fields = &declarations.personal_fields;
    let mut values = PersonalValues::for_masking();
    for json in timeline.bodies.values().map(Json::to_string).chain(states.iter().map(|(_, it)| it.state.clone())) {
        values.learn(json.as_bytes(), fields);
    }
    let shown = |(service, SagaState { saga, key, version, ended, state }): (String, SagaState)| {
        let revision = protocol::act::revision(version, &state);
        let mut state = Json::parse(state.as_bytes()).unwrap_or_default();
        values.mask_json(&mut state, fields);
        ShownSaga { service, saga, key: values.mask(&key, Scope::Key), version, revision, ended, state }
    };
    states.into_iter().map(shown).collect()
}

impl fmt::Display for ShownSaga {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, saga, key, ended, state, .. } = self;
        write!(f, "{service}/{saga} {key}, {}: {state}", if *ended { "ended" } else { "running" })
    }
}
