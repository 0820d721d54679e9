//! Identifies a flow by its id, or by the key that started it.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use envelope::{bucket, ids};
use uuid::Uuid;

/// A flow's id or key, as given on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FlowName {
    pub(super) text: String,
    /// The flow that the key has started, once it is found.
    pub(super) found: Option<Uuid>,
}

impl FlowName {
    /// The correlation id of the flow's events. For a key that was not looked up or not found, this is the id without a kind.
    pub(crate) fn id(&self) -> Uuid {
        self.found.unwrap_or_else(|| ids::flow(&self.text))
    }

    /// Whether the name is a key rather than a UUID.
    pub(super) fn is_key(&self) -> bool {
        Uuid::try_parse(&self.text).is_err()
    }

    /// Whether the name may be an id derived from a key. The key's subjects cannot be computed from such an id.
    pub(super) fn may_be_derived(&self) -> bool {
        Uuid::try_parse(&self.text).is_ok_and(|id| id.get_version() == Some(uuid::Version::Sha1))
    }

    /// The name as a key. A UUID is normalised to the form that services write.
    pub(crate) fn key(&self) -> String {
        if self.is_key() { self.text.clone() } else { self.id().to_string() }
    }

    /// The subject filter for events with this name as their key.
    pub(super) fn subjects(&self) -> String {
        format!("evt.*.*.*.{}", bucket(&self.key()))
    }
}

impl From<Uuid> for FlowName {
    fn from(id: Uuid) -> Self {
        Self { text: id.to_string(), found: None }
    }
}

impl FromStr for FlowName {
    type Err = Infallible;

    /// Trims whitespace, which keys never contain but pasted text often does.
    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self { text: text.trim().to_owned(), found: None })
    }
}

impl fmt::Display for FlowName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}
