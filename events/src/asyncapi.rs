//! The shop's AsyncAPI 3 document.

pub use contracts::asyncapi::required_headers;
use serde_json::Value;

use crate::catalogue::{CatalogueError, services};
use crate::published;

/// The document.
///
/// # Errors
/// When a catalogue file is not an entry.
pub fn document() -> Result<Value, CatalogueError> {
    let events = published();
    let schemas = events.iter().map(|event| (event.event_type.clone(), &event.schema));
    Ok(contracts::asyncapi::document("The shop's facts", schemas, &services()?))
}
