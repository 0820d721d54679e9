//! The second question of the endpoint `explain`: the saga states that a flow has touched. A build without sagas refuses it.

use serde::{Deserialize, Serialize};

use crate::explain::ExplainRequest;

/// The most states in one reply. Of each saga, the running ones come first.
pub const STATES_MAX: u16 = 20;

/// Asks for saga states.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SagasRequest {
    /// Selects the states that steps for these events have used, and those that have these keys.
    pub sagas_of: ExplainRequest,
}

/// The reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SagaStates {
    /// The states as they are now.
    pub sagas: Vec<SagaState>,
}

/// The state of one saga for one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SagaState {
    /// The saga's name.
    pub saga: String,
    /// The key.
    pub key: String,
    /// The version of the stored form.
    pub version: i32,
    /// Whether the saga has ended.
    pub ended: bool,
    /// JSON as text, so that no reader rounds its numbers. Personal fields are not masked yet.
    pub state: String,
}
