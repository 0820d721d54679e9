//! Reads the catalogue as plain data, to learn which subscriber consumes which event types.

use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;

/// One subscriber of one service, and its subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reaction {
    /// The service.
    pub service: String,
    /// The subscriber.
    pub subscriber: String,
    /// The types that it consumes, as `<domain>.<event>.v<major>`, including older versions that it upcasts.
    pub event_types: Vec<String>,
}

#[derive(Deserialize)]
struct Entry {
    service: String,
    #[serde(rename = "facts")]
    events: Vec<serde::de::IgnoredAny>,
    reactions: Vec<Declared>,
}

#[derive(Deserialize)]
struct Declared {
    subscriber: String,
    on: String,
    majors: Vec<u16>,
    #[serde(default)]
    lifts: Vec<u16>,
}

/// Reads the subscribers of every service in a catalogue directory that publishes events. A service that publishes nothing has
/// no tables to check, and is skipped.
pub(super) fn read(directory: &Path) -> Result<Vec<Reaction>> {
    let mut reactions = Vec::new();
    for file in std::fs::read_dir(directory).with_context(|| format!("list {}", directory.display()))? {
        let path = file?.path();
        let entry: Entry = serde_json::from_slice(&std::fs::read(&path)?)
            .with_context(|| format!("read the catalogue entry {}", path.display()))?;
        if entry.events.is_empty() {
            continue;
        }
        let service = entry.service;
        reactions.extend(
            entry.reactions.into_iter().map(|declared| Reaction {
                service: service.clone(),
                subscriber: declared.subscriber,
                event_types: declared
                    .lifts
                    .iter()
                    .chain(&declared.majors)
                    .map(|major| format!("{}.v{major}", declared.on))
                    .collect(),
            }),
        );
    }
    Ok(reactions)
}
