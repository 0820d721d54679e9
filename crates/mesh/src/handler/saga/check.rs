//! Checks a state that no step has made against its saga's type.

use anyhow::anyhow;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::codec::{self, StateError};
use super::definition::Saga;
use crate::handler::failure::{Failure, OrReject};
use crate::sidecar::handler::library::Endpoint;

/// The place where a saga's type is known.
#[derive(Clone)]
pub(crate) enum StateType {
    Rust(fn(&str, i32) -> Result<Checked, Failure>),
    /// The path `states/<saga>` of a library.
    Remote(Endpoint),
}

/// A state as its type writes it.
pub(crate) struct Checked {
    pub(crate) json: String,
    pub(crate) version: u16,
    pub(crate) has_ended: bool,
}

#[derive(Deserialize)]
struct Answer {
    state: Box<RawValue>,
    version: u16,
    ended: bool,
}

impl StateType {
    pub(super) fn of<S: Saga>() -> Self {
        Self::Rust(check::<S>)
    }

    /// Reads `json` as a step would read a stored state of `version`. A state that does not fit is a rejection.
    pub(crate) async fn check(&self, json: &str, version: i32) -> Result<Checked, Failure> {
        match self {
            Self::Rust(check) => check(json, version),
            Self::Remote(endpoint) => {
                let answer: Answer = endpoint.check(format!(r#"{{"state":{json},"version":{version}}}"#)).await?;
                let json = codec::within_limit(answer.state.get().to_owned()).or_reject()?;
                Ok(Checked { json, version: answer.version, has_ended: answer.ended })
            }
        }
    }
}

fn check<S: Saga>(json: &str, version: i32) -> Result<Checked, Failure> {
    let state: S = codec::decode(json, version, S::VERSION, S::UPCASTS).map_err(|error| match error {
        StateError::Dropped { field, .. } => Failure::Reject(anyhow!("the saga's type has no field `{field}`")),
        StateError::Unreadable(why) => Failure::Reject(anyhow!("the new state does not fit its type: {why}")),
        // During a rollout, another replica knows the version.
        StateError::Newer { .. } => Failure::Retry(error.into()),
        _ => Failure::Reject(error.into()),
    })?;
    let (json, state) = codec::encode(&state).or_reject()?;
    Ok(Checked { json, version: S::VERSION, has_ended: state.has_ended() })
}
