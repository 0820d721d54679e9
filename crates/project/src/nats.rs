//! The folder `nats/`: streams, buckets, consumers and users, in the formats of the JetStream API and the NATS server.

pub mod config;
pub(crate) mod folder;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use cli_base::json::read_json;
use cli_base::outcome::Failure;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Project;

/// The file that marks a folder as the platform's.
pub const STREAM_FILE: &str = "stream.json";

/// The configuration of a stream or a consumer, as the JetStream API takes it.
pub type Config = Map<String, Value>;

/// The contents of `nats/`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Declaration {
    /// The event stream.
    pub stream: Config,
    /// Other streams by name, which event delivery does not depend on.
    pub side_streams: BTreeMap<String, Config>,
    /// Its durable consumers by name.
    pub consumers: BTreeMap<String, Config>,
    /// Key-value buckets by name, each as the stream `KV_<name>` that holds it.
    pub buckets: BTreeMap<String, Config>,
    /// The NATS users and their permissions.
    pub users: Vec<User>,
}

/// One NATS user. Its keys are generated at deployment and are not declared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    /// The service, or the role.
    pub name: String,
    /// The prefix of its reply subjects, to which no other user may subscribe.
    pub inbox_prefix: String,
    /// Its permissions, in the format of the server's configuration.
    pub permissions: Permissions,
}

/// A user's permissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Permissions {
    /// Subjects that it may publish to.
    pub publish: Rule,
    /// Subjects that it may subscribe to.
    pub subscribe: Rule,
    /// Whether it may answer a request on the subject that the request names.
    pub allow_responses: bool,
}

/// An allow list; everything else is refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// Subjects, with wildcards.
    pub allow: Vec<String>,
}

/// The file `users.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Users {
    /// One for each service, and the operator.
    pub users: Vec<User>,
}

impl Declaration {
    /// Reads the folder.
    ///
    /// # Errors
    /// When a file is missing or malformed, or its name and the name in it differ.
    pub fn load(directory: &Path) -> anyhow::Result<Self> {
        let stream = config::read(&directory.join(STREAM_FILE))?;
        folder::name_of(&stream).context(STREAM_FILE)?;
        let users: Users = read_json(&directory.join("users.json"))?;
        Ok(Self {
            stream,
            side_streams: folder::side_streams(&directory.join("streams"))?,
            consumers: folder::consumers(&directory.join("consumers"))?,
            buckets: folder::buckets(&directory.join("buckets"))?,
            users: users.users,
        })
    }

    /// Merges the platform's folder, the first that has a stream, with other teams' folders.
    ///
    /// # Errors
    /// As [`Declaration::load`]; a usage error when no folder has a stream, a team's folder declares nothing, or two folders
    /// declare the same name.
    pub fn load_all(directories: &[PathBuf]) -> anyhow::Result<Self> {
        let Some(platform) = directories.iter().position(|directory| directory.join(STREAM_FILE).is_file()) else {
            return Err(Failure::usage("none of these folders has a stream.json: also name the platform's folder"));
        };
        let mut all = Self::load(&directories[platform])?;
        for (place, directory) in directories.iter().enumerate() {
            if place != platform {
                all.add(directory)?;
            }
        }
        Ok(all)
    }

    /// Adds the consumers, buckets and users of a team.
    pub fn add(&mut self, directory: &Path) -> anyhow::Result<()> {
        let consumers = folder::consumers(&directory.join("consumers"))?;
        let buckets = folder::buckets(&directory.join("buckets"))?;
        if consumers.is_empty() && buckets.is_empty() {
            return Err(Failure::usage(format!("there is neither a consumer nor a bucket in {}", directory.display())));
        }
        let users = directory.join("users.json");
        if users.is_file() {
            self.users.extend(read_json::<Users>(&users)?.users);
        }
        join(&mut self.consumers, consumers, directory)?;
        join(&mut self.buckets, buckets, directory)
    }

    /// The name of the stream.
    pub fn stream_name(&self) -> &str {
        self.stream.get("name").and_then(Value::as_str).unwrap_or_default()
    }
}

/// The folder to use: the chosen one, else `nats` in the working directory, else the project's.
///
/// # Errors
/// A usage error when there is none.
pub fn directory(chosen: Option<&Path>) -> anyhow::Result<PathBuf> {
    if let Some(chosen) = chosen {
        return Ok(chosen.to_owned());
    }
    std::iter::once(PathBuf::from("nats"))
        .chain(Project::find(None)?.map(|project| project.nats))
        .find(|directory| directory.join(STREAM_FILE).is_file())
        .ok_or_else(|| Failure::usage("there is no nats/stream.json here: name the folder with --dir"))
}

/// Merges `more` into `all`. A name that is declared twice is ambiguous, and so an error.
fn join(all: &mut BTreeMap<String, Config>, more: BTreeMap<String, Config>, directory: &Path) -> anyhow::Result<()> {
    if let Some(name) = more.keys().find(|name| all.contains_key(*name)) {
        return Err(Failure::usage(format!("{} declares {name}, and so does another folder", directory.display())));
    }
    all.extend(more);
    Ok(())
}

/// A kind of JetStream asset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AssetKind {
    /// A stream.
    Stream,
    /// A key-value bucket.
    Bucket,
    /// A durable consumer.
    Consumer,
}

impl fmt::Display for AssetKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stream => "stream",
            Self::Bucket => "bucket",
            Self::Consumer => "consumer",
        })
    }
}

impl fmt::Display for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.users.iter().map(|user| user.name.as_str()).collect();
        f.write_str(&names.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn checkout(folder: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(folder)
    }

    #[test]
    fn team_and_platform_folders_merge_in_any_order() {
        let platform = checkout("nats");
        let team = checkout("examples/loyalty/nats");
        let alone = Declaration::load(&platform).unwrap();
        for folders in [[platform.clone(), team.clone()], [team.clone(), platform.clone()]] {
            let mut both = Declaration::load_all(&folders).unwrap();
            assert!(both.users.iter().any(|user| user.name == "loyalty"));
            assert!(both.consumers.remove("loyalty").is_some());
            both.users.retain(|user| user.name != "loyalty");
            assert_eq!(both, alone);
        }
    }

    #[test]
    fn conflicting_or_incomplete_folders_are_refused() {
        let platform = checkout("nats");
        let team = checkout("examples/loyalty/nats");
        let empty = tempfile::tempdir().unwrap();
        for (folders, why) in [
            (vec![team.clone()], "has a stream.json"),
            (vec![platform.clone(), team.clone(), team], "declares loyalty"),
            (vec![platform.clone(), platform.clone()], "declares inventory"),
            (vec![platform, empty.path().to_owned()], "neither a consumer nor a bucket"),
        ] {
            let refused = Declaration::load_all(&folders).unwrap_err();
            assert!(matches!(refused.downcast_ref(), Some(Failure::Usage(_))));
            assert!(refused.to_string().contains(why), "{refused}");
        }
    }

    #[test]
    fn a_consumer_may_not_start_by_skipping_events_in_between() {
        let is_valid = |config: Value| folder::has_valid_start(config.as_object().unwrap());
        for valid in [
            json!({}),
            json!({ "deliver_policy": "all" }),
            json!({ "deliver_policy": "new" }),
            json!({ "deliver_policy": "by_start_time", "opt_start_time": "2026-01-31T09:30:00Z" }),
            json!({ "deliver_policy": "by_start_sequence", "opt_start_seq": 7 }),
        ] {
            assert!(is_valid(valid.clone()), "{valid}");
        }
        for invalid in [
            json!({ "deliver_policy": "last" }),
            json!({ "deliver_policy": "last_per_subject" }),
            json!({ "deliver_policy": "by_start_time" }),
            json!({ "deliver_policy": "by_start_time", "opt_start_time": "yesterday" }),
            json!({ "deliver_policy": "by_start_sequence", "opt_start_seq": 0 }),
        ] {
            assert!(!is_valid(invalid.clone()), "{invalid}");
        }
    }
}
