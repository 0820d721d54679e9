//! The shop's AsyncAPI 3 document.

pub use sagamesh_contracts::asyncapi::required_headers;
use serde_json::Value;

use crate::catalogue::{CatalogueError, services};
use crate::published;

/// Generates the document from the events and the catalogue.
///
/// # Errors
/// When a catalogue file is malformed.
pub fn document() -> Result<Value, CatalogueError> {
    let events = published();
    let schemas = events.iter().map(|event| (event.event_type.clone(), &event.schema));
    Ok(sagamesh_contracts::asyncapi::document("The shop's events", schemas, &services()?))
}
