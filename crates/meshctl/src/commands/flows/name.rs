//! How people name a flow: by its id, or by the key that it started from.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use envelope::{bucket, ids};
use uuid::Uuid;

/// A flow as the command line names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlowName(String);

impl FlowName {
    /// The correlation id of its events.
    pub fn id(&self) -> Uuid {
        ids::flow(&self.0)
    }

    /// Whether it is a key that is no UUID.
    pub(super) fn is_key(&self) -> bool {
        Uuid::try_parse(&self.0).is_err()
    }

    /// Whether it may be the id that was derived from a key, which does not tell the key's subjects.
    pub(super) fn may_be_derived(&self) -> bool {
        Uuid::try_parse(&self.0).is_ok_and(|id| id.get_version() == Some(uuid::Version::Sha1))
    }

    /// The subjects of the events that have it as their key. Services write a UUID in one form, however it is typed here.
    pub(super) fn subjects(&self) -> String {
        let key = if self.is_key() { self.0.clone() } else { self.id().to_string() };
        format!("evt.*.*.*.{}", bucket(&key))
    }
}

impl From<Uuid> for FlowName {
    fn from(id: Uuid) -> Self {
        Self(id.to_string())
    }
}

impl FromStr for FlowName {
    type Err = Infallible;

    /// No key has white space in it, and what is pasted often has some around it.
    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.trim().to_owned()))
    }
}

impl fmt::Display for FlowName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}
