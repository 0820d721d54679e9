//! The reply of a service, for the commands that print it.

use std::ops::Deref;

use protocol::View;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// A reply that serialises as it was received, so that `--json` passes on the fields of a newer service.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Received<T> {
    pub(crate) json: Value,
    #[serde(skip)]
    pub(crate) parsed: T,
}

impl<T> Deref for Received<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.parsed
    }
}

impl<T: View> View for Received<T> {
    type Of = T::Of;
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Received<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        Ok(Self { parsed: T::deserialize(&json).map_err(D::Error::custom)?, json })
    }
}
