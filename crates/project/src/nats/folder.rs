//! Reads a folder of stream, bucket or consumer configurations, and checks that each file is named after its content.

use std::collections::BTreeMap;
use std::path::{Display, Path};

use anyhow::Context;
use cli_base::json::{json_files, refuse_misnamed};
use cli_base::outcome::Failure;
use envelope::Timestamp;
use serde_json::Value;

use super::{Config, config};

/// The files and folders of `nats/`. Each is optional, so a misspelt one would be replaced by its default.
const LAYOUT: [&str; 5] = ["stream.json", "users.json", "streams", "buckets", "consumers"];

/// Reads the configurations in a folder, by file name. A missing folder declares nothing. `mistake` validates each one, given
/// its path, file name, declared name and fields.
fn read(
    directory: &Path,
    mistake: impl Fn(Display<'_>, &str, &str, &Config) -> Option<anyhow::Error>,
) -> anyhow::Result<BTreeMap<String, Config>> {
    let mut configs = BTreeMap::new();
    for path in if directory.is_dir() { json_files(directory)? } else { Vec::new() } {
        let config = config::read(&path)?;
        let name = name_of(&config).with_context(|| path.display().to_string())?;
        let file = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        mistake(path.display(), file, name, &config).map_or(Ok(()), Err)?;
        configs.insert(file.to_owned(), config);
    }
    Ok(configs)
}

pub(crate) fn side_streams(directory: &Path) -> anyhow::Result<BTreeMap<String, Config>> {
    read(directory, |path, file, name, _| {
        (name != file).then(|| Failure::usage(format!("{path} declares the stream {name}: rename one")))
    })
}

pub(crate) fn buckets(directory: &Path) -> anyhow::Result<BTreeMap<String, Config>> {
    read(directory, |path, file, name, _| {
        let differs = name.strip_prefix("KV_") != Some(file);
        differs.then(|| Failure::usage(format!("{path} declares the stream {name}, not KV_{file}")))
    })
}

pub(crate) fn consumers(directory: &Path) -> anyhow::Result<BTreeMap<String, Config>> {
    // Every reader of `nats/` reads its consumers, so the names beside them are checked here.
    directory.parent().map_or(Ok(()), |nats| refuse_misnamed(nats, &LAYOUT))?;
    read(directory, |path, file, name, config| {
        if name != file {
            Some(Failure::usage(format!("{path} declares the consumer {name}: rename one")))
        } else if config.get("durable_name").and_then(Value::as_str) != Some(name) {
            Some(Failure::usage(format!("{path}: durable_name must be {name}")))
        } else {
            (!has_valid_start(config)).then(|| Failure::usage(format!("{path}: {NO_START_POSITION}")))
        }
    })
}

const NO_START_POSITION: &str = "deliver_policy must say where a new consumer begins: `all`, `new`, `by_start_time` with \
     opt_start_time, or `by_start_sequence` with opt_start_seq";

/// Whether a consumer's start position can be used. Policies that skip events in between cannot. Without a policy, `streams apply`
/// decides whether one is needed.
pub(super) fn has_valid_start(config: &Config) -> bool {
    let time = || config.get("opt_start_time").and_then(Value::as_str);
    match config.get("deliver_policy").and_then(Value::as_str) {
        None | Some("all" | "new") => true,
        Some("by_start_time") => time().is_some_and(|time| Timestamp::from_rfc3339(time).is_ok()),
        Some("by_start_sequence") => {
            config.get("opt_start_seq").and_then(Value::as_u64).is_some_and(|sequence| sequence > 0)
        }
        _ => false,
    }
}

const NO_NAME: &str = "there is no name in it: write a JetStream configuration, or the output of `nats stream info --json` \
     or `nats consumer info --json`; a bucket is the stream KV_<bucket>";

pub(super) fn name_of(config: &Config) -> anyhow::Result<&str> {
    let name = config.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
    name.ok_or_else(|| Failure::usage(NO_NAME))
}
