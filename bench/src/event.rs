//! Defines the event that the benchmarks publish. Its body is about 500 bytes, the size that the limits were measured with.

use envelope::Event;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// An event of realistic size.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Happened {
    /// The key.
    pub(crate) id: Uuid,
    /// Pads the body to the size of an order with a few lines.
    pub(crate) text: String,
}

impl Event for Happened {
    const DOMAIN: &'static str = "bench";
    const NAME: &'static str = "happened";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 1;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// How many keys the events are spread over.
const KEYS: usize = 5_000;

impl Happened {
    /// Event number `n` of a run; keys repeat every 5,000 events.
    pub(crate) fn numbered(n: usize) -> Self {
        Self { id: Uuid::from_u128((n % KEYS) as u128 + 1), text: "x".repeat(440) }
    }

    /// Event number `n` of a run, with a unique key, like the first event of a flow.
    pub(crate) fn with_unique_key(n: usize) -> Self {
        Self { id: Uuid::from_u128(n as u128 + 1), text: "x".repeat(440) }
    }
}
