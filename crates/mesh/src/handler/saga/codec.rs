//! Converts a saga's state to and from its stored JSON. No I/O.

mod dropped;

use envelope::Lift;
use envelope::json::Json;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The largest state, as JSON. Every step reads and writes all of it, and tools fetch several in one message. Two
/// joins of 1,000 UUIDs fit.
const STATE_BYTES_MAX: usize = 128 * 1024;

/// Why a state cannot be read or stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    #[error("the state has version {stored}, and this build knows only version {known}")]
    Newer { stored: i32, known: u16 },
    #[error(
        "the saga has ended, and its personal fields have expired: discard this event, or set them with `meshctl flows correct` and redrive it"
    )]
    Expired,
    #[error("the state has version {0}: add `upcast(from = {0}, with = ...)` to the saga")]
    NoUpcast(i32),
    #[error("the upcast from version {0} failed: {1}")]
    Upcast(i32, String),
    #[error("the stored state cannot be read: {0}")]
    Unreadable(String),
    #[error("the stored state has `{field}`, which this build would drop: set `version = {}` and add an upcast", known + 1)]
    Dropped { field: String, known: i32 },
    #[error("the new state cannot be stored as JSON and read back: {0}")]
    Unwritable(String),
    #[error("the new state has {0} bytes, and the limit is {STATE_BYTES_MAX}")]
    TooLarge(usize),
}

/// Decodes a state of version `stored`, upcasting it one version at a time to `known`.
pub(crate) fn decode<S: Serialize + DeserializeOwned>(
    json: &str,
    stored: i32,
    known: u16,
    upcasts: &[(u16, Lift)],
) -> Result<S, StateError> {
    if stored < 0 {
        return Err(StateError::Expired);
    }
    if stored > known.into() {
        return Err(StateError::Newer { stored, known });
    }
    if stored == i32::from(known) {
        let state = parse(json).map_err(StateError::Unreadable)?;
        // After an upcast, fields may be dropped on purpose. Without one, the saga would forget what it has done.
        return dropped::field(json, &state)
            .map_or(Ok(state), |field| Err(StateError::Dropped { field, known: stored }));
    }
    let exact = Json::parse(json.as_bytes()).map_err(|error| StateError::Unreadable(error.to_string()))?;
    // A plain `Value` would round long numbers, even in fields that the upcast leaves alone.
    let mut value = capture::state::from_json(&exact);
    for version in stored..known.into() {
        let upcast = upcasts.iter().find(|(from, _)| i32::from(*from) == version);
        let (_, upcast) = upcast.ok_or(StateError::NoUpcast(version))?;
        value = upcast(value).map_err(|why| StateError::Upcast(version, why))?;
    }
    parse(&capture::state::to_json(&value).to_string()).map_err(StateError::Unreadable)
}

/// Like [`decode`], for reading a state whose personal fields have expired. They have the values of the default state.
pub(crate) fn decode_expired<S: Default + Serialize + DeserializeOwned>(
    json: &str,
    stored: i32,
    known: u16,
    upcasts: &[(u16, Lift)],
) -> Result<S, StateError> {
    let kept: Json = decode(json, stored, known, upcasts)?;
    let default = Json::of(&S::default()).map_err(|error| StateError::Unreadable(error.to_string()))?;
    let expired = default.fields().iter().filter(|(name, _)| kept.get(name).is_none());
    let state = Json::Object(kept.fields().iter().chain(expired).cloned().collect());
    parse(&state.to_string()).map_err(StateError::Unreadable)
}

/// Encodes a state, and returns it too as the next step will read it. So a value that JSON cannot hold, such as NaN, fails the
/// step that made it, and not every later one.
pub(crate) fn encode<S: Serialize + DeserializeOwned>(state: &S) -> Result<(String, S), StateError> {
    let json = within_limit(serde_json::to_string(state).map_err(|error| StateError::Unwritable(error.to_string()))?)?;
    let read_back = parse(&json).map_err(StateError::Unwritable)?;
    Ok((json, read_back))
}

pub(crate) fn within_limit(json: String) -> Result<String, StateError> {
    if json.len() > STATE_BYTES_MAX { Err(StateError::TooLarge(json.len())) } else { Ok(json) }
}

fn parse<S: DeserializeOwned>(json: &str) -> Result<S, String> {
    serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(json)).map_err(|error| error.to_string())
}
