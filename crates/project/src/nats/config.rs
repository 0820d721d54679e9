//! Reads the configuration of a stream or a consumer: a plain one, or the one in the output of `nats stream info --json`
//! and `nats consumer info --json`.

use std::path::Path;

use cli_base::json::read_json;
use cli_base::outcome::Failure;
use serde_json::Value;

use super::Config;

/// Fields that the server reports both in `config` and beside it.
const REPEATED: [&str; 4] = ["mirror", "name", "priority_groups", "sources"];

pub(crate) fn read(path: &Path) -> anyhow::Result<Config> {
    of_file(read_json(path)?, path)
}

/// Extracts the configuration from `file`, the parsed content of `path`.
pub fn of_file(file: Config, path: &Path) -> anyhow::Result<Config> {
    let Some(config) = file.get("config").and_then(Value::as_object) else { return Ok(file) };
    // A setting added at the top level, outside `config`, would be ignored silently.
    if let Some(field) = file.keys().find(|field| config.contains_key(*field) && !REPEATED.contains(&field.as_str())) {
        let path = path.display();
        return Err(Failure::usage(format!("{path}: only `config` is read, and {field} is beside it: move it in")));
    }
    let mut config = without_server_notes(config);
    // A consumer that was created with `durable_name` alone has no name in its configuration.
    if let Some(name) = file.get("name") {
        config.entry("name").or_insert_with(|| name.clone());
    }
    Ok(config)
}

/// Removes the `_nats.` metadata, in which the server records its version. A declaration must not contain it.
pub fn without_server_notes(live: &Config) -> Config {
    let mut config = live.clone();
    if let Some(metadata) = config.get_mut("metadata").and_then(|metadata| metadata.as_object_mut()) {
        metadata.retain(|name, _| !name.starts_with("_nats."));
    }
    config
}
