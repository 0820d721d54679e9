//! The files of one folder, each held to its name.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use envelope::Timestamp;
use serde_json::Value;

use super::Config;
use crate::base::json::{json_files, read_json};
use crate::base::outcome::Failure;

/// None is declared where there is no such folder.
pub(crate) fn side_streams(directory: &Path) -> anyhow::Result<BTreeMap<String, Config>> {
    let mut streams = BTreeMap::new();
    if !directory.is_dir() {
        return Ok(streams);
    }
    for path in json_files(directory)? {
        let config: Config = read_json(&path)?;
        let name = name_of(&config).with_context(|| path.display().to_string())?.to_owned();
        if path.file_stem().is_none_or(|stem| stem != name.as_str()) {
            return Err(Failure::usage(format!("{} declares the stream {name}: rename one", path.display())));
        }
        streams.insert(name, config);
    }
    Ok(streams)
}

/// None when there is no such folder: a mesh may do without.
pub(crate) fn buckets(directory: &Path) -> anyhow::Result<BTreeMap<String, Config>> {
    let mut buckets = BTreeMap::new();
    if !directory.is_dir() {
        return Ok(buckets);
    }
    for path in json_files(directory)? {
        let config: Config = read_json(&path)?;
        let stream = name_of(&config).with_context(|| path.display().to_string())?;
        let name = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        if stream != format!("KV_{name}") {
            return Err(Failure::usage(format!("{} declares the stream {stream}, not KV_{name}", path.display())));
        }
        buckets.insert(name.to_owned(), config);
    }
    Ok(buckets)
}

/// None when there is no such folder: a platform may have none of its own.
pub(crate) fn consumers(directory: &Path) -> anyhow::Result<BTreeMap<String, Config>> {
    let mut consumers = BTreeMap::new();
    if !directory.is_dir() {
        return Ok(consumers);
    }
    for path in json_files(directory)? {
        let config: Config = read_json(&path)?;
        let name = name_of(&config).with_context(|| path.display().to_string())?.to_owned();
        if path.file_stem().is_none_or(|stem| stem != name.as_str()) {
            return Err(Failure::usage(format!("{} declares the consumer {name}: rename one", path.display())));
        }
        if config.get("durable_name").and_then(Value::as_str) != Some(&name) {
            return Err(Failure::usage(format!("{}: durable_name must be {name}", path.display())));
        }
        if !says_where_it_begins(&config) {
            return Err(Failure::usage(format!("{}: {BEGINNINGS}", path.display())));
        }
        consumers.insert(name, config);
    }
    Ok(consumers)
}

const BEGINNINGS: &str = "deliver_policy must say where a new consumer begins: `all`, `new`, `by_start_time` with \
     opt_start_time, or `by_start_sequence` with opt_start_seq";

/// What the server takes for granted is everything since the beginning, which surprises whoever sends mails. The policies
/// that pass over facts in between are none.
pub(super) fn says_where_it_begins(config: &Config) -> bool {
    let time = || config.get("opt_start_time").and_then(Value::as_str);
    match config.get("deliver_policy").and_then(Value::as_str) {
        Some("all" | "new") => true,
        Some("by_start_time") => time().is_some_and(|time| Timestamp::from_rfc3339(time).is_ok()),
        Some("by_start_sequence") => config.get("opt_start_seq").and_then(Value::as_u64).is_some_and(|place| place > 0),
        _ => false,
    }
}

pub(super) fn name_of(config: &Config) -> anyhow::Result<&str> {
    let name = config.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
    name.ok_or_else(|| Failure::usage("there is no name in it"))
}
